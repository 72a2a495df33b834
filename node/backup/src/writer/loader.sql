-- Runs the script of this archive's newest restore point, since this file cannot be replaced.
-- It creates a view for each table, and raftduck.kv for the keys. In this directory, run: duckdb -init read.sql
-- From elsewhere, first name this directory: SET VARIABLE backup = 's3://bucket/path';
SET VARIABLE backup_point = (
    SELECT coalesce(max(file), error('the backup has no restore point'))
    FROM glob(coalesce(getvariable('backup'), '.') || '/points/*.json') WHERE regexp_matches(file, '\d{10}\.json$'));
SET VARIABLE backup_script = (
    SELECT coalesce(getvariable('backup'), '.') || '/data/' || regexp_extract(filename, '(\d+)\.json$', 1) || '-'
        || regexp_extract(content, '"id":"([^"]+)"', 1) || '-script'
    FROM read_text(getvariable('backup_point')));
PRAGMA import_database(getvariable('backup_script'));

use super::*;

/// A file after a few checkpoints, with a copy of the blocks that the next one writes in place.
fn copied(folder: &Path) -> (Connection, PathBuf) {
    let (connection, path) = (Connection::open_in_memory().unwrap(), folder.join("store.duckdb"));
    let file = path.to_string_lossy().into_owned();
    let made = format!(
        "PRAGMA disable_checkpoint_on_shutdown;
         ATTACH '{file}' AS store (RECOVERY_MODE no_wal_writes);
         CREATE TABLE store.t AS FROM range(1000);"
    );
    connection.execute_batch(&made).unwrap();
    let doublewrite = Doublewrite::new(&path).unwrap();
    for _ in 0..3 {
        doublewrite.copy(&connection).unwrap();
        connection.execute_batch("CHECKPOINT store; INSERT INTO store.t FROM range(5);").unwrap();
    }
    doublewrite.copy(&connection).unwrap();
    (connection, path)
}

fn rows(file: &Path) -> Result<u64, duckdb::Error> {
    let connection = Connection::open_in_memory()?;
    connection.execute_batch(&format!("ATTACH '{}' AS store (READ_ONLY)", file.to_string_lossy()))?;
    connection.query_row("SELECT count(*) FROM store.t", [], |row| row.get(0))
}

#[test]
fn a_block_that_was_written_in_part_is_put_back() {
    let folder = tempfile::tempdir().unwrap();
    let (connection, path) = copied(folder.path());
    let block: u64 = connection.query_row(WRITTEN_IN_PLACE, [], |row| row.get(0)).unwrap();
    drop(connection);
    let half = [0xaa; BLOCK_BYTES / 2];
    File::options().write(true).open(&path).unwrap().write_all_at(&half, block_offset(block)).unwrap();
    let error = rows(&path).unwrap_err().to_string();
    assert!(error.contains("Corrupt database file"), "{error}");

    // A truncated copy is ignored.
    let whole_copy = fs::read(copy_path(&path)).unwrap();
    for length in [0, 7, 20, HEADER_BYTES, HEADER_BYTES + BLOCK_BYTES, whole_copy.len() - 1] {
        fs::write(copy_path(&path), &whole_copy[..length]).unwrap();
        restore(&path).unwrap();
        assert!(rows(&path).is_err(), "{length} bytes of a copy");
    }
    fs::write(copy_path(&path), &whole_copy).unwrap();
    restore(&path).unwrap();
    assert_eq!(rows(&path).unwrap(), 1_010);
}

#[test]
fn what_a_whole_checkpoint_wrote_stays() {
    let folder = tempfile::tempdir().unwrap();
    let (connection, path) = copied(folder.path());
    connection.execute_batch("CHECKPOINT store").unwrap();
    drop(connection);
    let written = fs::read(&path).unwrap();
    restore(&path).unwrap();
    assert!(fs::read(&path).unwrap() == written);
    assert_eq!(rows(&path).unwrap(), 1_015);
}

#[test]
fn another_files_blocks_stay_out_of_one_with_as_many_checkpoints() {
    let folders = [tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap()];
    let [(one, path), (other, other_path)] = folders.each_ref().map(|folder| copied(folder.path()));
    drop((one, other));
    fs::copy(other_path, &path).unwrap();
    let written = fs::read(&path).unwrap();
    restore(&path).unwrap();
    assert!(fs::read(&path).unwrap() == written);
}

#[test]
fn a_file_that_never_had_its_headers_begins_anew() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store.duckdb");
    for length in [0, 4_096, HEADER_BYTES - 1] {
        fs::write(&path, vec![0; length]).unwrap();
        restore(&path).unwrap();
        assert!(!path.exists(), "{length}");
    }
}

#[test]
fn golden_bytes() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("store.duckdb");
    let file: Vec<u8> = (0..HEADER_BYTES + BLOCK_BYTES).map(|at| (at / 4_096) as u8).collect();
    fs::write(&path, &file).unwrap();
    Doublewrite::new(&path).unwrap().write(&[1; HEADER_BYTES], &[0]).unwrap();
    let copy = fs::read(copy_path(&path)).unwrap();
    assert_eq!(copy[..17], *b"rdkdblw\x01\x01\0\0\0\0\0\0\0\x01");
    assert_eq!(copy[16 + HEADER_BYTES..][..10], [0, 0, 0, 0, 0, 0, 0, 0, 3, 3]);
    assert_eq!(copy[copy.len() - 8..], [250, 195, 91, 122, 197, 125, 166, 192], "XXH3 of all before");
}

#[test]
fn blocks_keep_their_places_in_the_copy() {
    let before = [(7, 0), (3, 0), (9, 0), (5, 0)];
    assert_eq!(in_their_places(&[2, 5, 9], &before), [2, 5, 9]);
    assert_eq!(in_their_places(&[1, 3, 5, 7, 8], &before), [7, 3, 1, 5, 8]);
}

"""Loads twice with each of dlt's dispositions, the second time with new columns and without the local state."""

import sys
import tempfile

import dlt

FIRST = [{"id": n, "name": f"it's {n}\\", "at": "2024-01-01T10:00:00Z", "tags": [{"tag": n}]} for n in (1, 2)]
SECOND = [{"id": n, "name": "new", "price": 1.5, "extra": {"a": [n]}, "tags": []} for n in (2, 3)]
DISPOSITIONS = {
    "appended": "append",
    "replaced": "replace",
    "merged": "merge",
    "upserted": {"disposition": "merge", "strategy": "upsert"},
    "versioned": {"disposition": "merge", "strategy": "scd2"},
}

for rows, file_format in (FIRST, "csv"), (SECOND, None):
    with tempfile.TemporaryDirectory() as folder:
        pipeline = dlt.pipeline("shop", folder, destination=dlt.destinations.postgres(sys.argv[1]), dataset_name="dlt")
        hints = {"primary_key": "id", "columns": {"extra": {"data_type": "json"}}}
        tables = [dlt.resource(rows, name=name, write_disposition=how, **hints) for name, how in DISPOSITIONS.items()]
        pipeline.run(tables, loader_file_format=file_format)

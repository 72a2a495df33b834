"""dbt's own tests for adapters. test_dbt.py runs this file in dbt's environment."""

import importlib
import os

import pytest

pytest_plugins = ["dbt.tests.fixtures.project"]

SUITES = {
    "basic.test_adapter_methods": "AdapterMethod",
    "basic.test_base": "SimpleMaterializations",
    "basic.test_docs_generate": "DocsGenerate DocsGenReferences",
    "basic.test_empty": "Empty",
    "basic.test_ephemeral": "Ephemeral",
    "basic.test_generic_tests": "GenericTests",
    "basic.test_incremental": "Incremental IncrementalNotSchemaChange",
    "basic.test_singular_tests": "SingularTests",
    "basic.test_singular_tests_ephemeral": "SingularTestsEphemeral",
    "basic.test_snapshot_check_cols": "SnapshotCheckCols",
    "basic.test_snapshot_timestamp": "SnapshotTimestamp",
    "basic.test_table_materialization": "TableMaterialization",
    "basic.test_validate_connection": "ValidateConnection",
    "incremental.test_incremental_merge_exclude_columns": "MergeExcludeColumns",
    "incremental.test_incremental_microbatch": "Microbatch",
    "incremental.test_incremental_on_schema_change": "IncrementalOnSchemaChange",
    "incremental.test_incremental_predicates": "IncrementalPredicates",
    "incremental.test_incremental_unique_id": "IncrementalUniqueKey",
    "simple_snapshot.new_record_timestamp_mode": "SnapshotNewRecordTimestampMode",
    "simple_snapshot.test_snapshot": "SimpleSnapshot SnapshotCheck",
    "simple_snapshot.test_various_configs": "SnapshotColumnNames SnapshotDbtValidToCurrent SnapshotMultiUniqueKey",
    "utils.test_datediff": "DateDiff",
}

for module, names in SUITES.items():
    for name in names.split():
        base = getattr(importlib.import_module(f"dbt.tests.adapter.{module}"), f"Base{name}")
        globals()[f"Test{name}"] = type(f"Test{name}", (base,), {})


@pytest.fixture(scope="class")
def dbt_profile_target():
    login = {"user": os.environ["PGUSER"], "pass": os.environ["PGPASSWORD"], "dbname": "raftduck"}
    return login | {"type": "postgres", "threads": 4, "host": "127.0.0.1", "port": int(os.environ["PGPORT"])}

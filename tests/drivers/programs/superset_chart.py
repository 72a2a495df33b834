"""Does through Superset's API what its pages do to make a chart, and prints the chart's data."""

import json
import sys
from typing import Any

from flask_appbuilder import Model
from superset.app import create_app

app = create_app()
with app.app_context():
    from superset import db, security_manager

    Model.metadata.create_all(db.engine)
    app.appbuilder.add_permissions(update_perms=True)
    security_manager.sync_role_definitions()
    security_manager.add_user("admin", "a", "b", "admin@localhost", security_manager.find_role("Admin"), "admin")
    db.session.commit()

client = app.test_client()
client.post("/login/", data={"username": "admin", "password": "admin"})


def call(path: str, **body: object) -> Any:
    response = client.open(f"/api/v1/{path}", method="POST" if body else "GET", json=body or None)
    assert response.status_code < 300, f"{path}: {response.text}"
    return response.json


database = call("database/", database_name="raftduck", sqlalchemy_uri=sys.argv[1])["id"]
assert "charts" in call(f"database/{database}/schemas/")["result"]
assert [table["value"] for table in call(f"database/{database}/tables/?q=(schema_name:charts)")["result"]] == ["sales"]
dataset = call("dataset/", database=database, schema="charts", table_name="sales")["id"]
query = {
    "columns": [{"columnType": "BASE_AXIS", "sqlExpression": "sold", "label": "sold", "timeGrain": "P1M"}],
    "metrics": [{"expressionType": "SIMPLE", "aggregate": "SUM", "column": {"column_name": "amount"}, "label": "sum"}],
    "filters": [{"col": "sold", "op": "TEMPORAL_RANGE", "val": "2024-01-01 : 2024-03-01"}],
}
context = json.dumps({"datasource": {"id": dataset, "type": "table"}, "queries": [query]})
source = {"datasource_id": dataset, "datasource_type": "table"}
chart = call("chart/", slice_name="Sales", viz_type="echarts_timeseries_bar", query_context=context, **source)["id"]
print(json.dumps(call(f"chart/{chart}/data/")["result"][0]["data"]))

// The scenario of scenario.py with node-postgres.
const { Client, Query } = require("pg");

const { TABLE, CREATE, COUNT, LIST, PRICE, MISSING, ENDLESS } = process.env;

async function main() {
  const client = new Client();
  const value = async (text, values) => (await client.query({ text, values, rowMode: "array" })).rows[0][0];
  await client.connect();
  console.log("connect", await value("SELECT current_database()"));
  await client.query(CREATE);
  console.log("create", await value(COUNT));
  const rows = Array.from({ length: 100 }, (_, n) => [n, `it's ${n}`, n + 0.25, new Date(2024, 0, 1)]);
  const marks = rows.map((row, n) => `(${row.map((_, column) => `$${4 * n + column + 1}`)})`);
  await client.query(`INSERT INTO ${TABLE} VALUES ${marks}`, rows.flat());
  console.log("load", (await client.query(COUNT)).rows[0].count);
  console.log("list", await value(LIST));
  console.log("parameters", await value(PRICE, [7, "it's 7"]));
  console.log("error", await value(MISSING).catch((error) => error.code), await value(COUNT));
  const endless = client.query(new Query(ENDLESS));
  const timer = setInterval(() => new Client().cancel(client, endless), 1000);
  const error = await new Promise((resolve) => endless.on("error", resolve));
  clearInterval(timer);
  console.log("cancel", error.code, await value(COUNT));
  await client.end();
}

main();

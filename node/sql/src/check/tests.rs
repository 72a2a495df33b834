use super::*;
use crate::ast::{Expr, ExprKind, Parameter, Visit};
use crate::testkit::{catalog, tree};

/// The result as text: `store t(a,b) u(*)`, `process t(a): reason` or `refused: reason`.
fn verdict(sql: &str) -> String {
    let meta = catalog();
    let facts = match check(&tree(sql), &meta) {
        Ok(facts) => facts,
        Err(error) => return format!("refused: {error}"),
    };
    let tables = facts.tables.iter().map(|(id, columns)| {
        let columns = match columns {
            Columns::All => "*".to_owned(),
            Columns::Named(names) => names.iter().cloned().collect::<Vec<_>>().join(","),
        };
        format!("{}({columns})", meta.tables[id].name)
    });
    let tables = tables.collect::<Vec<_>>().join(" ");
    match facts.process {
        None => format!("store {tables}").trim_end().to_owned(),
        Some(reason) => format!("process {tables}: {reason}"),
    }
}

#[test]
fn a_store_may_run_these_and_they_read_these_columns() {
    for (sql, expected) in [
        ("SELECT a, count(*) AS n FROM t WHERE b = $1 AND a > 5 GROUP BY a ORDER BY n LIMIT 3", "store t(a,b)"),
        ("SELECT count(*) FROM t", "store t()"),
        ("SELECT a FROM t ORDER BY ALL", "store t(a)"),
        ("SELECT first(a ORDER BY COLUMNS(*)) FROM t", "store t(*)"),
        ("SELECT a FROM t ORDER BY COLUMNS('b|k')", "store t(*)"),
        ("SELECT * FROM t", "store t(*)"),
        ("SELECT t.b FROM main.t", "store t(b)"),
        ("SELECT t FROM t", "store t(*)"),
        ("SELECT x.a, u.c FROM t x JOIN u USING (k)", "store t(a,k) u(c,k)"),
        ("SELECT * EXCLUDE (a) FROM t NATURAL JOIN u", "store t(*) u(*)"),
        ("WITH m AS (SELECT a FROM t) SELECT a FROM m", "store t(a)"),
        ("WITH t AS (SELECT c AS a FROM u) SELECT a FROM t", "store u(c)"),
        ("WITH t AS (SELECT a FROM t) SELECT a FROM t", "store t(a)"),
        ("SELECT a FROM t WHERE a IN (SELECT k FROM u)", "store t(a,k) u(k)"),
        ("SELECT (SELECT max(c) FROM u WHERE u.k = t.k) FROM t", "store t(k) u(c,k)"),
        ("SELECT sum(a) OVER (PARTITION BY b ORDER BY k) FROM t", "store t(a,b,k)"),
        ("SELECT a FROM t AS s(x, y)", "store t(*)"),
        ("SELECT b->'$.x', b->>'y' FROM t", "store t(b)"),
        ("SELECT string_agg(b, ', ' ORDER BY a) FROM t", "store t(a,b)"),
        ("SELECT a || ' ' || b FROM t", "store t(a,b)"),
        // Constants bound how long these texts become.
        (
            "SELECT replace(b, 'x', 'y'), replace(b, chr(10), '; '), b.replace('xy', 'abc'), repeat(b, 3) FROM t",
            "store t(b)",
        ),
        (
            "SELECT printf('%05d%% of 2026: %-9s', a, b), printf('%.2f', a), format('{:>9}, {:,}', b, a), \
             format('{:,.1f}', a) FROM t",
            "store t(a,b)",
        ),
        (
            "SELECT a::VARCHAR || '-' || k::VARCHAR, [a, a]::VARCHAR, b->'x'->>'y', json_extract(b, ['$.a', '$.b']), \
             concat_ws('-', a, b, 'x') FROM t",
            "store t(a,b,k)",
        ),
        ("WITH x AS (SELECT list(b) AS l, a FROM t GROUP BY a) SELECT l::VARCHAR, a::VARCHAR FROM x", "store t(a,b)"),
        (
            "SELECT regexp_extract(b, '(\\d{4}),(\\d+)', ['y', 'm'], 'i'), regexp_extract(b, 'a', 1), \
             b.regexp_extract('(x)', ['x']) FROM t",
            "store t(b)",
        ),
        (
            "SELECT quantile_disc(a, [0.25, -0.5]), percentile_disc(0.9) WITHIN GROUP (ORDER BY a), \
             quantile_disc(a, $1::DOUBLE), quantile(a, 95 / 100) FROM t",
            "store t(a)",
        ),
        ("SELECT a FROM t WHERE b LIKE '%' || $1 || '%' AND b NOT ILIKE 'x%'", "store t(a,b)"),
        ("SELECT 1 + 1", "store"),
        ("SELECT rowid FROM (SELECT a AS rowid FROM t) ORDER BY rowid", "store t(a)"),
        ("WITH x(RowId) AS (SELECT a FROM t) SELECT rowid FROM x", "store t(a)"),
        ("SELECT _idx FROM (SELECT a AS _idx FROM t) WHERE _idx > 1", "store t(a)"),
        ("FROM t SELECT b", "store t(b)"),
        ("VALUES (1, 'x'), (2, NULL)", "store"),
        // The values of one row do not make other rows longer.
        ("VALUES ([a, 2, a, 4, a, 6]), ([a, 2, a, 4, a, 6]), ([a, 2, a, 4, a, 6]), ([a, 2, a, 4, a, 6])", "store"),
        // Nor does a column or a query make others next to it longer.
        (
            "SELECT strftime(k, '%Y') AS y, strftime(k, '%m') AS m, strftime(k, '%d'), count(*) FROM t GROUP BY y, m, \
             strftime(k, '%d') ORDER BY y, m",
            "store t(k)",
        ),
        ("SELECT a||b, a||b, a||b, a||b, a||b, a||b, a||b, a||b, a||b, a||b, a||b FROM t", "store t(a,b)"),
        (
            "SELECT strftime(k, '%Y') FROM t UNION ALL SELECT strftime(k, '%m') FROM t UNION ALL \
             SELECT strftime(k, '%d') FROM u",
            "store t(k) u(k)",
        ),
        // A date is at most as long as its format allows, wherever it is used.
        (
            "WITH d AS (SELECT strftime(k, '%Y-%m-%d') AS d FROM t), m AS (SELECT strftime(k, '%Y-%m') AS m FROM t) \
             SELECT strftime('%Y', k), d, m FROM t, d, m",
            "store t(k)",
        ),
        // These are replaced with constants.
        ("SELECT now(), current_date AS d, now() - INTERVAL 1 DAY, today(), localtimestamp", "store"),
        ("SELECT age(k), ago(INTERVAL 1 HOUR) FROM t", "store t(k)"),
        ("DESCRIBE SELECT a FROM t", "store t(*)"),
        ("SUMMARIZE t", "store t(*)"),
        ("SELECT columns('a|b') FROM t", "store t(*)"),
        ("SELECT a, unnest([1, 2]) FROM t", "store t(a)"),
        ("SELECT b.upper(), t.b.upper().lower() FROM t", "store t(b)"),
        ("SELECT a FROM t WHERE EXISTS (SELECT * FROM u WHERE u.k = t.k)", "store t(a,k) u(k)"),
        ("SELECT b FROM (SELECT * FROM u) x JOIN t USING (k)", "store t(b,k) u(*)"),
        ("SELECT t.*, c FROM t JOIN u USING (k)", "store t(*) u(c,k)"),
        ("WITH u AS (SELECT k FROM t) SELECT * FROM main.u WHERE k IN (SELECT k FROM u)", "store t(k) u(*)"),
        // Whether rows exist may depend on all selected columns.
        ("SELECT a FROM t WHERE EXISTS (SELECT * FROM u GROUP BY ALL HAVING count(*) > 1)", "store t(a) u(*)"),
        ("SELECT a FROM t WHERE EXISTS (SELECT DISTINCT * FROM u OFFSET 1)", "store t(a) u(*)"),
        ("SELECT a FROM t WHERE EXISTS (SELECT * EXCLUDE (c) FROM u)", "store t(a) u(*)"),
        ("SELECT a FROM t WHERE EXISTS (SELECT * FROM u WHERE COLUMNS(*) IS NOT NULL)", "store t(a) u(*)"),
        ("SELECT a FROM t JOIN u USING (k) WHERE EXISTS (SELECT u.* EXCEPT SELECT k, a FROM t)", "store t(a,k) u(*)"),
        // A column has the same name as a table.
        ("SELECT x.* FROM (SELECT a FROM t) x, (SELECT c AS t FROM u) y WHERE y.t > 1", "store t(a) u(c)"),
    ] {
        assert_eq!(verdict(sql), expected, "{sql}");
    }
}

/// Otherwise `DELETE FROM t USING unnest([1, 2]) AS d(id)` would seem to read whole rows of t, and would be refused.
#[test]
fn columns_of_other_relations_do_not_read_a_table_whole() {
    for (sql, expected) in [
        ("SELECT 1 FROM range(9) q(k) NATURAL JOIN range(9) r(k), t WHERE k = 3", "process t(k): "),
        (
            "WITH d AS (SELECT i AS k FROM range(10) r(i)) SELECT 1 FROM d LEFT JOIN (SELECT k FROM t WHERE k = 5) s \
             USING (k) JOIN u ON u.id = k",
            "process t(k) u(k): ",
        ),
    ] {
        assert!(verdict(sql).starts_with(expected), "{sql}: {}", verdict(sql));
    }
}

/// In `s.field.upper()`, the column is s.
#[test]
fn the_qualifier_of_a_functions_column_may_be_a_column() {
    let json = tree("SELECT b.upper(), t.b.upper().lower() FROM t").to_json();
    let changed = Tree::parse(&json.replace(r#""catalog":"t""#, r#""catalog":"A""#)).unwrap();
    let facts = check(&changed, &catalog()).unwrap();
    let read = Columns::Named(BTreeSet::from(["a", "b"].map(str::to_owned)));
    assert_eq!(facts.tables.into_values().collect::<Vec<_>>(), [read]);
}

/// Otherwise it would be impossible to change rows of a table that has a column with the table's name.
#[test]
fn a_column_has_precedence_over_a_table_of_the_same_name() {
    let mut meta = catalog();
    let columns = meta.tables.values_mut().flat_map(|table| &mut table.columns);
    columns.filter(|column| column.name == "b").for_each(|column| column.name = "t".to_owned());
    let facts = check(&tree("SELECT t FROM t"), &meta).unwrap();
    assert_eq!(facts.tables.into_values().collect::<Vec<_>>(), [Columns::Named(BTreeSet::from(["t".to_owned()]))]);
}

#[test]
fn only_a_query_process_may_run_these() {
    for sql in section("-- only a query process") {
        assert!(verdict(&sql).starts_with("process "), "{sql}: {}", verdict(&sql));
    }
}

#[test]
fn a_deep_path_or_a_large_regular_expression_in_a_parameter_needs_a_process() {
    let raw = |json: &str| serde_json::value::RawValue::from_string(json.to_owned()).unwrap();
    let needs_process = |sql: &str, params: &str| {
        check(&tree(sql), &catalog()).unwrap().needs_process(&Params::parse(&raw(params)).unwrap()).is_some()
    };
    for (params, expected) in [(r#"["$.a"]"#, false), (r#"["a..."]"#, false), (r#"["$..*"]"#, true)] {
        assert_eq!(needs_process("SELECT b->$1 FROM t", params), expected, "{params}");
    }
    assert!(!needs_process("SELECT a FROM t WHERE b LIKE '%' || $1 || '%' AND b NOT ILIKE 'x%'", r#"["$..*"]"#));
    for (params, expected) in [(r#"["^a{3}$"]"#, false), (r#"["(a?){1000}"]"#, true)] {
        assert_eq!(needs_process("SELECT a FROM t WHERE regexp_matches(b, $1)", params), expected, "{params}");
    }
}

#[test]
fn padding_counts_as_text_that_a_row_gets() {
    let needs_process = |sql: &str| check(&tree(sql), &catalog()).unwrap().needs_process(&Params::default()).is_some();
    assert!(!needs_process("SELECT a FROM t WHERE lpad(b, 16000, 'x') = b"));
    assert!(needs_process("SELECT a FROM t WHERE lpad(b, 17000, 'x') = b"));
}

/// Each value may be a copy of a column of a previous table in the FROM clause.
#[test]
fn the_growth_of_the_values_in_one_row_is_added() {
    let mut tree = tree("VALUES ([a, a, a, a, a, a])");
    let row = &mut tree.rows_mut()[0];
    let list = row[0].clone();
    row.resize(300, list);
    assert!(check(&tree, &catalog()).unwrap().process.is_some());
}

#[test]
fn a_long_list_of_numbers_is_only_as_long_as_it_is_written() {
    let mut tree = tree("VALUES ([-0.25])");
    resize_lists(&mut tree, 4_096);
    assert!(check(&tree, &catalog()).unwrap().process.is_none());
    // A parameter may be long.
    let parameter = Expr::new(Parameter { name: "1".to_owned(), ..Parameter::default() });
    tree.rows_mut()[0][0].operands_mut().for_each(|number| *number = parameter.clone());
    assert!(check(&tree, &catalog()).unwrap().process.is_some());
}

/// Each path, group or quantile may return the whole value once more.
#[test]
fn a_value_grows_by_each_path_group_or_quantile() {
    for sql in [
        "SELECT b->['x', 'x'] FROM t",
        "SELECT regexp_extract(b, '(\\d{4}),(\\d+)', ['y', 'm'], 'i'), regexp_extract(b, 'a', 1), \
         b.regexp_extract('(x)', ['x']) FROM t",
        "SELECT quantile_disc(a, [0.25, -0.5]), percentile_disc(0.9) WITHIN GROUP (ORDER BY a), \
         quantile_disc(a, $1::DOUBLE), quantile(a, 95 / 100) FROM t",
    ] {
        let with_items = |count: usize| {
            let mut tree = tree(sql);
            resize_lists(&mut tree, count);
            check(&tree, &catalog()).unwrap()
        };
        assert!(with_items(100).needs_process(&Params::default()).is_none(), "{sql}");
        assert!(with_items(2_000).process.is_some(), "{sql}");
    }
}

#[test]
fn hostile_statements_are_refused() {
    let refused = section("-- refused");
    assert!(refused.len() > 40);
    for sql in refused {
        assert!(verdict(&sql).starts_with("refused: "), "{sql}: {}", verdict(&sql));
    }
}

#[test]
fn an_unknown_kind_of_node_is_refused() {
    let meta = catalog();
    for (from, to) in [
        ("SELECT_NODE", "TOMORROW_NODE"),
        ("\"BASE_TABLE\"", "\"TOMORROW_REF\""),
        ("\"class\":\"COLUMN_REF\"", "\"class\":\"TOMORROW\""),
    ] {
        let json = tree("SELECT t.b FROM main.t").to_json();
        assert!(json.contains(from), "{json}");
        let changed = Tree::parse(&json.replace(from, to)).unwrap();
        assert!(matches!(check(&changed, &meta), Err(CheckError::Unsupported { .. })), "{to}");
    }
}

#[test]
fn an_error_has_a_position() {
    let error = check(&tree("SELECT * FROM t1"), &catalog()).unwrap_err();
    assert_eq!(error.offset(), Some(14));
}

/// Fills each `[…]` with copies of its first item.
fn resize_lists(tree: &mut Tree, count: usize) {
    tree.visit_exprs(|node| {
        if let ExprKind::Function(list) = &mut node.kind
            && list.call.name == "list_value"
        {
            let item = list.call.arguments[0].clone();
            list.call.arguments.resize(count, item);
        }
    });
}

/// The statements below a heading in statements.sql.
fn section(heading: &str) -> Vec<String> {
    let lines = include_str!("../../tests/trees/statements.sql").lines();
    let after = lines.skip_while(|line| *line != heading).skip(1);
    after.take_while(|line| !line.starts_with("--")).map(str::to_owned).collect()
}

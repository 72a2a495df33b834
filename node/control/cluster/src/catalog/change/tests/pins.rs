//! Views and macros that an earlier release has stored as they were written.

use raftduck_model::catalog::{CommentTarget, Definition, Macro, MacroOverload, ObjectKind, QualifiedName, View};
use raftduck_sql::dump;

use super::*;

fn name(path: &str) -> QualifiedName {
    let (schema, name) = path.split_once('.').unwrap();
    QualifiedName::new(schema, name)
}

fn table(path: &str) -> CatalogOp {
    let QualifiedName { schema, name } = name(path);
    let table = Box::new(Table { schema, name, ..testkit::table(vec![testkit::column("k", ColumnType::BigInt)]) });
    CatalogOp::CreateTable { table, if_not_exists: false }
}

fn view_of(path: &str, sql: &str) -> CatalogOp {
    let definition = Definition::View(View { sql: sql.to_owned(), ..View::default() });
    CatalogOp::Create { name: name(path), definition, if_not_exists: false }
}

fn macro_of(path: &str, is_table: bool, body: &str) -> CatalogOp {
    let overloads = vec![MacroOverload { parameters: Vec::new(), body: body.to_owned() }];
    let definition = Definition::Macro(Macro { is_table, overloads });
    CatalogOp::Create { name: name(path), definition, if_not_exists: false }
}

fn dropping(kind: ObjectKind, path: &str) -> CatalogOp {
    CatalogOp::Drop { kind, name: name(path), if_exists: false, keep_until: None }
}

/// A cluster with `main.t` and the schemas `a` and `b`, to which an earlier release has added these.
async fn upgraded(ops: Vec<CatalogOp>) -> (SingleStore, Control) {
    let (store, control) = cluster(LEVEL).await;
    let schema = |name: &str| CatalogOp::CreateSchema { name: name.into(), if_not_exists: false, expires: None };
    store.apply(MetaCommand::ChangeCatalog { ops: [vec![schema("a"), schema("b")], ops].concat() }).unwrap();
    newest_view(&control, soon()).await.unwrap();
    (store, control)
}

fn text(store: &SingleStore, path: &str) -> String {
    match &store.meta.borrow().objects.iter().find(|object| object.name == name(path)).unwrap().definition {
        Definition::View(view) => view.sql.clone(),
        Definition::Macro(called) => called.overloads[0].body.clone(),
        other => panic!("{other:?}"),
    }
}

#[tokio::test]
async fn a_name_is_qualified_before_a_change_could_give_it_another_meaning() {
    let rename = |path, to: &str| CatalogOp::Rename { kind: ObjectKind::Table, name: name(path), to: to.to_owned() };
    let public = CatalogOp::CreateSchema { name: "public".into(), if_not_exists: false, expires: None };
    let of_a = "SELECT k /* own */ FROM a.u";
    for (stored, op, expected) in [
        (view_of("a.v", "FROM t"), table("a.t"), "FROM main.t"),
        (view_of("a.v", "FROM 't'"), table("a.t"), "SELECT * FROM main.t"),
        (view_of("a.v", "FROM t"), view_of("a.t", "SELECT 1"), "FROM main.t"),
        (view_of("a.v", "FROM t"), rename("a.u", "T"), "FROM main.t"),
        (view_of("a.v", "FROM t"), CatalogOp::MoveTable { table: name("main.t"), to: name("b.x") }, "FROM main.t"),
        (view_of("a.v", "SELECT k /* own */ FROM u"), dropping(ObjectKind::Table, "a.u"), of_a),
        (view_of("a.v", "SELECT k /* own */ FROM u"), rename("a.u", "backup"), of_a),
        (view_of("a.v", "FROM public.t"), public, "SELECT * FROM main.t"),
        (view_of("a.v", "SELECT f()"), macro_of("a.f", false, "2"), r#"SELECT main.f() AS "f()""#),
        (macro_of("a.v", true, "FROM t"), table("a.t"), "FROM main.t"),
        (macro_of("main.v", false, "SELECT max(k) FROM u"), table("b.u"), "SELECT max(k) FROM a.u"),
        // Nothing else is rewritten.
        (view_of("a.v", "FROM t"), table("a.other"), "FROM t"),
        (view_of("a.v", "WITH t AS (SELECT 1) FROM t"), table("a.t"), "WITH t AS (SELECT 1) FROM t"),
        (view_of("main.v", "FROM t"), table("a.t"), "FROM t"),
    ] {
        let CatalogOp::Create { name, definition, .. } = stored.clone() else { panic!("{stored:?}") };
        let (path, comment) = (format!("{}.v", name.schema), Some("kept".to_owned()));
        let on = CommentTarget::Object { kind: definition.kind(), name: name.clone() };
        let commented = CatalogOp::Comment { on, comment: comment.clone() };
        let (store, control) = upgraded(vec![table("a.u"), macro_of("main.f", false, "1"), stored, commented]).await;
        change(&control, None, MetaCommand::ChangeCatalog { ops: vec![op.clone()] }, soon()).await.unwrap();
        assert_eq!(text(&store, &path), expected, "{op:?}");
        assert_eq!(store.meta.borrow().object(definition.kind(), &name).unwrap().comment, comment);
    }
}

#[tokio::test]
async fn a_late_pin_does_not_undo_a_replacement() {
    let (store, control) = upgraded(vec![view_of("a.v", "FROM t")]).await;
    let old = control.view().meta.objects[0].clone();
    let ops = vec![dropping(ObjectKind::View, "a.v"), view_of("a.v", "SELECT 2")];
    change(&control, None, MetaCommand::ChangeCatalog { ops }, soon()).await.unwrap();
    pin::replace(&control, &old, old.definition.clone(), soon()).await.unwrap().unwrap();
    assert_eq!(text(&store, "a.v"), "SELECT 2");
}

#[tokio::test]
async fn a_dump_has_qualified_definitions_after_those_that_they_use() {
    let (_store, control) = upgraded(vec![
        table("a.u"),
        view_of("a.v", "SELECT pi() AS p FROM b.v"),
        view_of("b.v", "SELECT 1 AS v FROM m()"),
        macro_of("main.m", true, "FROM u"),
        macro_of("main.pi", false, "3"),
    ])
    .await;
    let catalog = control.with_replayable_definitions(control.view().meta.catalog.clone()).await.unwrap();
    assert_eq!(
        dump::views(&catalog).replace("\n;", ";").lines().collect::<Vec<_>>(),
        [
            "CREATE MACRO m() AS TABLE FROM a.u;",
            "CREATE MACRO pi() AS 3;",
            "CREATE VIEW b.v AS SELECT 1 AS v FROM main.m();",
            r#"CREATE VIEW a.v AS SELECT "system".main.pi() AS p FROM b.v;"#,
        ]
    );
}

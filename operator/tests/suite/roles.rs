//! Declared users and roles.

use serde_json::{Value, json};

use crate::world::{World, cluster, condition, sized};

fn statements(world: &mut World, roles: &Value) -> String {
    world.reconcile_times(&cluster(json!({"partitions": 6, "auth": {"roles": roles}})), 1);
    std::mem::take(&mut world.gateways.statements).join("; ")
}

#[test]
fn a_user_gets_a_secret_and_follows_it_and_the_spec() {
    let (mut world, _) = World::settled(sized(3));
    let roles =
        json!([{"name": "app", "secretName": "login", "inRoles": ["team"]}, {"name": "team", "oidcGroups": ["it's"]}]);
    let first = statements(&mut world, &roles).replace(&world.gateways.passwords["login"], "new");
    assert_eq!(
        first,
        "CREATE ROLE app; CREATE ROLE team; ALTER ROLE app PASSWORD 'new'; GRANT team TO app; ALTER ROLE app LOGIN; \
         ALTER ROLE team OIDC GROUP 'it''s'"
    );
    world.gateways.roles = vec![json!(["app", true, true, ["team"], []]), json!(["team", false, false, [], ["it's"]])];
    assert_eq!(statements(&mut world, &roles), "");
    assert!(condition(&world.published(), "RolesApplied").0);

    world.gateways.passwords.insert("login".into(), "rotated\n".into());
    world.gateways.roles[0][3] = json!(["team", "boss"]);
    assert_eq!(statements(&mut world, &roles), "ALTER ROLE app PASSWORD 'rotated'; REVOKE boss FROM app");
}

#[test]
fn an_absent_user_who_cannot_be_dropped_is_locked_out() {
    let (mut world, _) = World::settled(sized(3));
    world.gateways.roles = vec![json!(["landlord", true, true, ["team"], []])];
    let roles =
        json!([{"name": "landlord", "secretName": "login", "ensure": "Absent"}, {"name": "gone", "ensure": "Absent"}]);
    assert_eq!(
        statements(&mut world, &roles),
        "REVOKE team FROM landlord; ALTER ROLE landlord NOLOGIN; DROP ROLE landlord"
    );
    assert_eq!(
        condition(&world.published(), "RolesApplied"),
        (false, "Failing".into(), "landlord: it owns a table".into())
    );
    assert!(condition(&world.published(), "Ready").0 && world.gateways.passwords.is_empty());
}

use super::*;

fn grant(to: &str, is_option: bool) -> Grants {
    let privileges = vec![(Privileges::SELECT, None)];
    Grants { on: vec![Securable::Queue("q".to_owned())], privileges, grantees: [to.to_owned()].into(), is_option }
}

/// Keeps the result only if the role may do that.
fn apply(access: &mut Access, role: &str, op: AccessOp) -> Result<(), AccessError> {
    let mut changed = access.clone();
    changed.apply(op, &access.rights(role)).map(|()| *access = changed)
}

fn ann_and_bob() -> Access {
    Access { roles: ["ann", "bob"].map(|name| (name.to_owned(), Role::default())).into(), ..Access::default() }
}

#[test]
fn grant_options_in_a_circle_end_with_their_origin() {
    let access = &mut ann_and_bob();
    assert!(apply(access, "ann", AccessOp::Grant(grant("bob", false))).is_err());
    for (from, to) in [(ADMIN, "ann"), ("ann", "bob"), ("bob", "ann")] {
        apply(access, from, AccessOp::Grant(grant(to, true))).unwrap();
    }
    let revoke = |cascades| AccessOp::Revoke { grants: grant("ann", false), cascades };
    assert!(matches!(apply(access, ADMIN, revoke(false)), Err(AccessError::InUse(_))));
    apply(access, ADMIN, revoke(true)).unwrap();
    assert_eq!(*access, ann_and_bob());
}

#[test]
fn createrole_leads_to_no_further_rights() {
    let access = &mut ann_and_bob();
    let alter = |name: &str, change| AccessOp::AlterRole { name: name.to_owned(), change };
    let set = |name, attribute| alter(name, RoleChange::Attribute(attribute, true));
    let join = |role: &str| AccessOp::GrantRole {
        role: role.to_owned(),
        member: "own".to_owned(),
        options: Default::default(),
    };
    apply(access, ADMIN, set("ann", Attribute::CreateRole)).unwrap();
    apply(access, "ann", AccessOp::CreateRole { name: "own".to_owned(), id: 1 }).unwrap();
    apply(access, "ann", alter("own", RoleChange::Password(None))).unwrap();
    for op in [
        set("own", Attribute::Superuser),
        set("own", Attribute::BypassRls),
        join(READ),
        join("bob"),
        alter("bob", RoleChange::Password(None)),
        AccessOp::DropRole { name: "bob".to_owned() },
        AccessOp::Set { name: AUDIT.to_owned(), value: None },
    ] {
        assert!(matches!(apply(access, "ann", op.clone()), Err(AccessError::Denied(_))), "{op:?}");
    }
    apply(access, ADMIN, join(ADMIN)).unwrap();
    assert!(apply(access, "ann", alter("own", RoleChange::Password(None))).is_err());
}

#[test]
fn a_new_role_gets_nothing_of_an_earlier_one_of_its_name() {
    let name = || "ann".to_owned();
    for end in [AccessOp::DropRole { name: name() }, AccessOp::RenameRole { name: name(), to: "anne".to_owned() }] {
        let (access, granted) = (&mut ann_and_bob(), grant("ann", false));
        let join = AccessOp::GrantRole { role: name(), member: "bob".to_owned(), options: Default::default() };
        for op in [AccessOp::Grant(granted.clone()), join, end, AccessOp::CreateRole { name: name(), id: 1 }] {
            apply(access, ADMIN, op).unwrap();
        }
        assert!(access.privileges(&access.rights("ann"), &granted.on[0], None).is_empty());
        assert!(!access.rights("bob").has_role("ann"));
    }
}

#[test]
fn the_data_roles_have_the_rows_of_tables_and_nothing_else() {
    use Privileges as P;

    use crate::catalog::{QualifiedName, SchemaName, SearchPath};

    let (access, name) = (Access::default(), QualifiedName::new("s", "t"));
    let stored = QualifiedName::new(SchemaName::STORAGE, "t");
    for (role, on_tables) in [(READ_ALL_DATA, P::SELECT), (WRITE_ALL_DATA, P::INSERT | P::UPDATE | P::DELETE)] {
        let rights = access.rights(role);
        assert!(!rights.bypasses_policies && !access.owns(&rights, &Securable::relation(&name)));
        assert_eq!(access.privileges(&rights, &Securable::relation(&name), None), on_tables);
        assert_eq!(access.privileges(&rights, &Securable::schema("s"), None), P::USAGE);
        let others = [Securable::Keys, Securable::Queue, Securable::Source].map(|kind| kind("a".to_owned()));
        for on in others.into_iter().chain([Securable::relation(&stored)]) {
            assert_eq!(access.privileges(&rights, &on, None), P::NONE, "{on}");
        }
        let path = SearchPath { visible: access.visible_names(&rights), rights: rights.into(), ..Default::default() };
        assert!(path.shows_name(&name) && path.shows(&name.schema));
        assert!(!path.shows_name(&stored) && !path.shows_name(&QualifiedName::new("raftduck", "stores")));
    }
}

-- The tables of pg_catalog for roles and their rights. views.rs describes the syntax.

CREATE VIEW pg_roles (
    rolname name = name, rolsuper bool = is_admin, rolinherit bool = inherits, rolcreaterole bool = creates_roles,
    rolcreatedb bool, rolcanlogin bool = can_login, rolreplication bool, rolconnlimit int4 = -1,
    rolpassword text = '********', rolvaliduntil timestamp = epoch_ms(valid_until * 1000), rolbypassrls bool = bypasses,
    rolconfig _text = settings, oid oid = id
) FROM _pg_roles WHERE id > 0;

-- Not even an admin gets the verifiers of passwords.
CREATE VIEW pg_authid OID 1260 (
    oid oid = id, rolname name = name, rolsuper bool = is_admin, rolinherit bool = inherits,
    rolcreaterole bool = creates_roles, rolcreatedb bool, rolcanlogin bool = can_login, rolreplication bool,
    rolbypassrls bool = bypasses, rolconnlimit int4 = -1, rolpassword text,
    rolvaliduntil timestamp = epoch_ms(valid_until * 1000)
) FROM _pg_roles WHERE id > 0;

CREATE VIEW pg_parameter_acl OID 6243 (oid oid, parname text, paracl _text) WHERE false;

CREATE VIEW pg_user (
    usename name = rolname, usesysid oid = oid, usecreatedb bool, usesuper bool = rolsuper, userepl bool,
    usebypassrls bool = rolbypassrls, passwd text = rolpassword, valuntil timestamp = rolvaliduntil,
    useconfig _text = rolconfig
) FROM pg_roles WHERE rolcanlogin OR rolname = $user OR oid = 10;

CREATE VIEW pg_auth_members OID 1261 (
    oid oid, roleid oid = role_id, member oid = member_id, grantor oid = 10, admin_option bool = is_admin,
    inherit_option bool = inherits, set_option bool = sets
) FROM _pg_members;

CREATE VIEW pg_db_role_setting OID 2964 (setdatabase oid, setrole oid = id, setconfig _text = settings)
FROM _pg_roles WHERE settings IS NOT NULL;

CREATE VIEW pg_shdescription OID 2396 (objoid oid = id, classoid oid = 1260, description text = comment)
FROM _pg_roles WHERE comment IS NOT NULL;

CREATE VIEW pg_default_acl OID 826 (
    oid oid = id, defaclrole oid = owner, defaclnamespace oid = schema_id, defaclobjtype char = kind,
    defaclacl _text = acl
) FROM _pg_default_acls;

CREATE VIEW pg_policy OID 3256 (
    oid oid = id, polname name = name, polrelid oid = relation, polcmd char = coalesce(letter, '*'),
    polpermissive bool = NOT is_restrictive, polroles _oid = role_ids, polqual text = old_rows,
    polwithcheck text = new_rows
) FROM _pg_policies;

CREATE VIEW pg_policies (
    schemaname name = schema_name, tablename name = table_name, policyname name = name,
    permissive text = if(is_restrictive, 'RESTRICTIVE', 'PERMISSIVE'), roles _text = roles,
    cmd text = coalesce(command, 'ALL'), qual text = old_rows, with_check text = new_rows
) FROM _pg_policies;

//! Tests of the objects that the DDL primitives create, and of name conflicts.

use super::*;
use redoubt_catalog::RelKind;

#[test]
fn table_descriptor_includes_constraints_defaults_and_indexes() {
    let made = create_sample_schema();
    let table = made.relation(made.table_t);
    assert_eq!(
        (&*table.name, table.kind, table.class.relnatts, table.class.relchecks),
        ("t", RelKind::Table, 4, 1)
    );
    assert!(table.class.relhasindex && table.class.relhastriggers);
    assert_eq!(table.class.relreplident, 'd');
    let names: Vec<_> = table.constraints.iter().map(|c| (&*c.conname, c.contype)).collect();
    assert_eq!(names, [("t_b_c_key", 'u'), ("t_c_check", 'c'), ("t_pkey", 'p')]);
    assert_eq!(&*table.column_default(2).unwrap().expression, "'x'::character varying");
    assert_eq!(table.indexes.len(), 3);
    let primary = table.primary_key.unwrap();
    assert_eq!(table.constraints[2].conindid, primary);
    let indexes = made.catalog.view().relation_indexes(&table).unwrap();
    let ti = indexes.iter().find(|index| &*index.name == "ti").unwrap();
    assert_eq!((ti.columns.len(), ti.key_column_count, ti.predicate.as_deref()), (3, 2, Some("a > 5")));
    assert_eq!(ti.columns[0].expression.as_deref(), Some("lower(d)"));
    assert!(ti.columns[0].descending && ti.columns[0].nulls_first);
    assert_eq!((ti.columns[2].attnum, ti.columns[2].opclass), (3, 0));
    let u = made.relation(made.table_u);
    assert_eq!(u.foreign_keys().next().unwrap().confrelid, made.table_t);
    assert_eq!(u.triggers.iter().map(|row| row.tgfoid).collect::<Vec<_>>(), [1644, 1645]);
    assert_eq!(table.triggers.iter().map(|row| row.tgfoid).collect::<Vec<_>>(), [1646, 1655]);
    assert_eq!(made.relation(made.view_v).view_definition(), Some("SELECT a, b FROM s.t WHERE c > 1"));
    let domain = made.catalog.view().type_by_oid(made.domain).unwrap().unwrap();
    assert_eq!((domain.typtype, domain.typlen, domain.typbasetype), ('d', 4, t::INT4));
    assert_eq!(made.catalog.view().domain_constraints(made.domain).unwrap().len(), 1);
}

#[test]
fn duplicate_object_names_fail_as_in_postgresql() {
    let made = create_sample_schema();
    let ddl = made.ddl();
    let table = |name: &str, columns| NewRelation {
        columns,
        ..NewRelation::new(RelKind::Table, made.schema, name, POSTGRES_ROLE)
    };
    let error = assert_fails_with(ddl.create_relation(&table("t", vec![])), "relation \"t\" already exists");
    assert_eq!(error.code(), code::DUPLICATE_TABLE);
    let error = assert_fails_with(ddl.create_relation(&table("e", vec![])), "type \"e\" already exists");
    assert!(error.fields().hint.as_deref().unwrap().starts_with("A relation has an associated type"));
    assert_fails_with(
        ddl.create_enum::<&str>(made.schema, "t", POSTGRES_ROLE, &[]),
        "type \"t\" already exists",
    );
    assert_fails_with(ddl.create_schema("s", POSTGRES_ROLE, false), "schema \"s\" already exists");
    assert_fails_with(ddl.create_schema("pg_x", POSTGRES_ROLE, false), "unacceptable schema name \"pg_x\"");
    let twice = vec![int_column("a"), int_column("a")];
    assert_fails_with(ddl.create_relation(&table("x", twice)), "column \"a\" specified more than once");
    let system = vec![int_column("xmin")];
    assert_fails_with(
        ddl.create_relation(&table("x", system)),
        "column name \"xmin\" conflicts with a system column name",
    );
    let pseudo = vec![column("a", t::ANYELEMENT, -1, 0)];
    assert_fails_with(ddl.create_relation(&table("x", pseudo)), "column \"a\" has pseudo-type anyelement");
    assert_fails_with(
        ddl.add_column(made.table_t, &int_column("b")),
        "column \"b\" of relation \"t\" already exists",
    );
    let check = NewConstraint::new('c', made.schema, made.table_t, "t_pkey");
    assert_fails_with(
        ddl.create_constraint(&check),
        "constraint \"t_pkey\" for relation \"t\" already exists",
    );
}

#[test]
fn conflicting_array_types_are_renamed() {
    let made = create_sample_schema();
    let ddl = made.ddl();
    ddl.create_relation(&NewRelation::new(RelKind::CompositeType, made.schema, "_u", POSTGRES_ROLE)).unwrap();
    let view = made.catalog.view();
    let name_of = |oid| view.type_by_oid(oid).unwrap().unwrap().typname.to_string();
    let array_of = |name| view.type_by_name(made.schema, name).unwrap().unwrap().typarray;
    assert_eq!(name_of(array_of("u")), "__u");
    assert_eq!(name_of(array_of("_u")), "___u");
}

#[test]
fn columns_can_be_added_and_dropped() {
    let made = create_sample_schema();
    let ddl = made.ddl();
    let missing = redoubt_functions::Datum::Int4(7);
    let attnum = ddl
        .add_column(made.table_t, &NewColumn { missing_value: Some(missing), ..int_column("z").not_null() })
        .unwrap();
    assert_eq!(attnum, 5);
    let table = made.relation(made.table_t);
    assert!(matches!(table.desc.attrs[4].missing_value, Some(redoubt_functions::Datum::Int4(7))));
    // The index on the column is dropped without a notice; the table remains.
    let dropped =
        ddl.drop_objects(&[ObjectAddress::column(made.table_t, 4)], DeletionBehavior::Restrict).unwrap();
    assert!(dropped.notices.is_empty());
    let table = made.relation(made.table_t);
    assert!(table.desc.attrs[3].dropped);
    assert_eq!(&*table.desc.attrs[3].name, "........pg.dropped.4........");
    assert_eq!(table.indexes.len(), 2);
    let error = assert_fails_with(
        ddl.drop_objects(&[ObjectAddress::column(made.table_t, 3)], DeletionBehavior::Restrict),
        "cannot drop column c of table s.t because other objects depend on it",
    );
    assert_eq!(error.fields().detail.as_deref(), Some("view s.v depends on column c of table s.t"));
    ddl.rename_column(made.table_t, 1, "aa").unwrap();
    assert_eq!(made.relation(made.table_t).desc.position("aa"), Some(0));
    ddl.rename_relation(made.table_t, "tt").unwrap();
    let view = made.catalog.view();
    assert!(view.relation_by_name(made.schema, "t").unwrap().is_none());
    assert_eq!(view.type_by_name(made.schema, "tt").unwrap().unwrap().typrelid, made.table_t);
    assert!(view.type_by_name(made.schema, "_tt").unwrap().is_some());
    assert!(view.type_by_name(made.schema, "_t").unwrap().is_none());
}

#[test]
fn enum_labels_are_inserted_in_order() {
    let made = create_sample_schema();
    let ddl = made.ddl();
    let labels = || -> Vec<String> {
        let members = made.catalog.view().enum_members(made.enum_e).unwrap();
        members.iter().map(|member| member.enumlabel.to_string()).collect()
    };
    ddl.add_enum_label(made.enum_e, "z", EnumLabelPosition::Last).unwrap();
    ddl.add_enum_label(made.enum_e, "w", EnumLabelPosition::Before("x")).unwrap();
    assert_eq!(labels(), ["w", "x", "y", "z"]);
    for n in 0..60 {
        ddl.add_enum_label(made.enum_e, &format!("x{n}"), EnumLabelPosition::After("x")).unwrap();
        assert_eq!(labels()[1..3], ["x".to_string(), format!("x{n}")]);
    }
    assert_eq!(labels().len(), 64);
    assert_fails_with(
        ddl.add_enum_label(made.enum_e, "x", EnumLabelPosition::Last),
        "enum label \"x\" already exists",
    );
    assert_fails_with(
        ddl.add_enum_label(made.enum_e, "n", EnumLabelPosition::After("nil")),
        "\"nil\" is not an existing enum label",
    );
    ddl.rename_enum_label(made.enum_e, "w", "first").unwrap();
    assert_eq!(labels()[0], "first");
}

#[test]
fn roles_and_databases() {
    let catalog = MemoryCatalog::new();
    let ddl = Ddl::new(&catalog, SEARCH_PATH);
    let r1 = ddl.create_role(&NewRole::new("r1")).unwrap();
    let r2 = ddl.create_role(&NewRole::new("r2")).unwrap();
    assert_fails_with(ddl.create_role(&NewRole::new("r1")), "role \"r1\" already exists");
    assert_fails_with(ddl.create_role(&NewRole::new("pg_x")), "role name \"pg_x\" is reserved");
    ddl.grant_role(r1, r2, POSTGRES_ROLE, false).unwrap();
    assert_fails_with(ddl.grant_role(r2, r1, POSTGRES_ROLE, false), "role \"r2\" is a member of role \"r1\"");
    assert_eq!(catalog.view().role_and_memberships(r2, true).unwrap(), [r2, r1]);
    let table = NewRelation {
        columns: vec![int_column("a")],
        ..NewRelation::new(RelKind::Table, PUBLIC_SCHEMA, "rt", r1)
    };
    let table = ddl.create_relation(&table).unwrap();
    let schema = ddl.create_schema("r1", r1, false).unwrap();
    let acl = redoubt_catalog::acl::Acl(
        [redoubt_catalog::acl::AclItem::from_stored(&format!("{r2}=r/{r1}")).unwrap()].into(),
    );
    ddl.set_relation_acl(table, Some(acl)).unwrap();
    let error = assert_fails_with(
        ddl.drop_role(r1),
        "role \"r1\" cannot be dropped because some objects depend on it",
    );
    assert_eq!(error.fields().detail.as_deref(), Some("owner of table rt\nowner of schema r1"));
    let error = assert_fails_with(
        ddl.drop_role(r2),
        "role \"r2\" cannot be dropped because some objects depend on it",
    );
    assert_eq!(error.fields().detail.as_deref(), Some("privileges for table rt"));
    let objects = [ObjectAddress::relation(table), ObjectAddress::new(class::NAMESPACE, schema)];
    ddl.drop_objects(&objects, DeletionBehavior::Restrict).unwrap();
    ddl.drop_role(r1).unwrap();
    ddl.drop_role(r2).unwrap();
    assert_eq!(catalog.view().scan::<PgAuthMembers>().unwrap().len(), 3);

    let database = NewDatabase {
        name: "d".into(),
        owner: POSTGRES_ROLE,
        template: 1,
        connection_limit: -1,
        is_template: false,
        allow_connections: true,
    };
    let oid = ddl.create_database(&database).unwrap();
    assert_fails_with(ddl.create_database(&database), "database \"d\" already exists");
    assert_fails_with(ddl.drop_database(1), "cannot drop a template database");
    assert_fails_with(ddl.drop_database(5), "cannot drop the currently open database");
    ddl.drop_database(oid).unwrap();
    assert!(catalog.view().database_by_name("d").unwrap().is_none());
}

#[test]
fn catalog_objects_can_be_renamed_moved_reassigned_and_dropped() {
    let made = create_sample_schema();
    let ddl = made.ddl();
    let view = made.catalog.view();
    let function = |name: &str, arguments: Vec<Oid>| NewFunction {
        row: PgProc {
            oid: 0,
            proname: name.into(),
            pronamespace: made.schema,
            pronargs: arguments.len() as i16,
            proargtypes: arguments,
            prosrc: "SELECT 1".into(),
            prorettype: made.enum_e,
            prolang: 14,
            ..(*view.proc_by_oid(177).unwrap().unwrap()).clone()
        },
        aggregate: None,
        referenced_objects: vec![],
    };
    let f = ddl.create_function(&function("f", vec![t::INT4, t::TEXT]), None).unwrap();
    let g = ddl.create_function(&function("g", vec![t::INT4, t::TEXT]), None).unwrap();
    let (f, g) = (ObjectAddress::new(class::PROC, f), ObjectAddress::new(class::PROC, g));
    assert_eq!(ddl.describe(f).unwrap(), "function s.f(integer,text)");
    let error = assert_fails_with(
        ddl.rename_object(g, "f"),
        "function f(integer, text) already exists in schema \"s\"",
    );
    assert_eq!(error.code(), code::DUPLICATE_FUNCTION);
    ddl.move_object(g, PUBLIC_SCHEMA).unwrap();
    ddl.rename_object(g, "f").unwrap();
    assert_eq!(ddl.describe(g).unwrap(), "function f(integer,text)");
    let error = assert_fails_with(
        ddl.drop_objects(&[ObjectAddress::type_(made.enum_e)], DeletionBehavior::Restrict),
        "cannot drop type s.e because other objects depend on it",
    );
    assert_eq!(
        error.fields().detail.as_deref(),
        Some("function s.f(integer,text) depends on type s.e\nfunction f(integer,text) depends on type s.e")
    );
    let replaced = ddl.create_function(&function("f", vec![t::INT4, t::TEXT]), Some(f.object)).unwrap();
    assert_eq!(replaced, f.object);

    let role = ddl.create_role(&NewRole::new("owner")).unwrap();
    ddl.change_object_owner(f, role).unwrap();
    assert_eq!(view.proc_by_oid(f.object).unwrap().unwrap().proowner, role);
    assert_fails_with(
        ddl.drop_role(role),
        "role \"owner\" cannot be dropped because some objects depend on it",
    );

    let oid = ddl.allocate_oid().unwrap();
    let collation = PgCollation {
        oid,
        collname: "mine".into(),
        collnamespace: made.schema,
        collowner: role,
        ..(*view.collation_by_oid(950).unwrap().unwrap()).clone()
    };
    let ties = ObjectDependencies { namespace: made.schema, owner: role, ..ObjectDependencies::default() };
    ddl.create_object(&collation, oid, &ties).unwrap();
    let collation = ObjectAddress::new(class::COLLATION, oid);
    assert_eq!(ddl.describe(collation).unwrap(), "collation s.mine");
    assert_fails_with(
        ddl.rename_object(collation, "mine"),
        "collation \"mine\" already exists in schema \"s\"",
    );
    ddl.drop_objects(&[collation, f, g], DeletionBehavior::Restrict).unwrap();
    ddl.drop_role(role).unwrap();
}

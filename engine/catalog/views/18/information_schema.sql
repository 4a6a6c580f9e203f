-- The views of information_schema that PostgreSQL 18 adds or changes. The others are those of ../information_schema.sql.

CREATE VIEW applicable_roles AS
SELECT m.rolname::sql_identifier, r.rolname::sql_identifier, CASE WHEN x.admin THEN 'YES' ELSE 'NO' END::yes_or_no
FROM (SELECT member, roleid, admin_option FROM pg_auth_members
      UNION
      SELECT datdba, to_regrole('pg_database_owner')::oid, false FROM pg_database WHERE datname = current_database()
     ) x(member, role, admin)
     JOIN pg_authid m ON m.oid = x.member JOIN pg_authid r ON r.oid = x.role
WHERE pg_has_role(m.oid, 'USAGE');

CREATE VIEW check_constraints AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, k.conname::sql_identifier,
       CASE k.contype WHEN 'c' THEN pg_get_expr(k.conbin, k.conrelid)
            ELSE coalesce(a.attname, 'VALUE') || ' IS NOT NULL' END::character_data
FROM pg_constraint k LEFT JOIN pg_namespace n ON n.oid = k.connamespace
     LEFT JOIN pg_class c ON c.oid = k.conrelid LEFT JOIN pg_type t ON t.oid = k.contypid
     LEFT JOIN pg_attribute a ON a.attrelid = k.conrelid AND a.attnum = k.conkey[1]
WHERE k.contype IN ('c', 'n') AND pg_has_role(coalesce(c.relowner, t.typowner), 'USAGE');

CREATE VIEW constraint_column_usage AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       a.attname::sql_identifier, current_database()::sql_identifier, kn.nspname::sql_identifier,
       k.conname::sql_identifier
FROM pg_constraint k JOIN pg_namespace kn ON kn.oid = k.connamespace
     JOIN pg_class c ON c.oid = CASE k.contype WHEN 'f' THEN k.confrelid ELSE k.conrelid END
     JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute a ON a.attrelid = c.oid
                            AND a.attnum = ANY (CASE k.contype WHEN 'f' THEN k.confkey ELSE k.conkey END)
WHERE k.contype IN ('c', 'n', 'p', 'u', 'f') AND NOT a.attisdropped AND c.relkind IN ('r', 'p')
      AND pg_has_role(c.relowner, 'USAGE');

CREATE VIEW element_types AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, x.name::sql_identifier, x.kind::character_data,
       x.dtd::sql_identifier,
       CASE WHEN b.typelem <> 0 AND b.typlen = -1 THEN 'ARRAY' WHEN bn.nspname = 'pg_catalog'
            THEN format_type(b.oid, NULL) ELSE 'USER-DEFINED' END::character_data,
       NULL::cardinal_number, NULL::cardinal_number, NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       CASE WHEN o.oid IS NOT NULL THEN current_database() END::sql_identifier, o.nspname::sql_identifier,
       o.collname::sql_identifier,
       NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::character_data,
       NULL::cardinal_number,
       current_database()::sql_identifier, bn.nspname::sql_identifier, b.typname::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier, NULL::cardinal_number,
       ('a' || x.dtd)::sql_identifier
FROM (SELECT c.relnamespace, c.relname, CASE c.relkind WHEN 'c' THEN 'USER-DEFINED TYPE' ELSE 'TABLE' END, a.attnum,
             a.atttypid, a.attcollation
      FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid
      WHERE c.relkind IN ('r', 'v', 'f', 'c', 'p') AND a.attnum > 0 AND NOT a.attisdropped
      UNION ALL
      SELECT typnamespace, typname, 'DOMAIN', 1, typbasetype, typcollation FROM pg_type WHERE typtype = 'd'
      UNION ALL
      SELECT p.pronamespace, nameconcatoid(p.proname, p.oid), 'ROUTINE', a.number, a.type, 0
      FROM pg_proc p
           CROSS JOIN LATERAL unnest(coalesce(p.proallargtypes, p.proargtypes::oid[])) WITH ORDINALITY a(type, number)
      UNION ALL
      SELECT pronamespace, nameconcatoid(proname, oid), 'ROUTINE', 0, prorettype, 0 FROM pg_proc
     ) x(namespace, name, kind, dtd, type, collid)
     JOIN pg_namespace n ON n.oid = x.namespace
     JOIN pg_type t ON t.oid = x.type AND t.typelem <> 0 AND t.typlen = -1
     JOIN pg_type b ON b.oid = t.typelem JOIN pg_namespace bn ON bn.oid = b.typnamespace
     LEFT JOIN (SELECT o.oid, o.collname, n.nspname FROM pg_collation o JOIN pg_namespace n ON n.oid = o.collnamespace
               ) o ON o.oid = x.collid AND o.oid <> 100
WHERE (n.nspname, x.name, x.kind, x.dtd::text) IN
      (SELECT object_schema, object_name, object_type, dtd_identifier::text FROM data_type_privileges);

CREATE VIEW table_constraints AS
SELECT current_database()::sql_identifier, kn.nspname::sql_identifier, k.conname::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       CASE k.contype WHEN 'f' THEN 'FOREIGN KEY' WHEN 'p' THEN 'PRIMARY KEY' WHEN 'u' THEN 'UNIQUE'
            ELSE 'CHECK' END::character_data,
       CASE WHEN k.condeferrable THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE WHEN k.condeferred THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE WHEN k.conenforced THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE k.contype WHEN 'u' THEN (SELECT CASE WHEN indnullsnotdistinct THEN 'NO' ELSE 'YES' END
                                     FROM pg_index WHERE indexrelid = k.conindid) END::yes_or_no
FROM pg_constraint k JOIN pg_namespace kn ON kn.oid = k.connamespace
     JOIN pg_class c ON c.oid = k.conrelid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE k.contype IN ('c', 'n', 'f', 'p', 'u') AND c.relkind IN ('r', 'p') AND NOT pg_is_other_temp_schema(n.oid)
      AND (pg_has_role(c.relowner, 'USAGE')
           OR has_table_privilege(c.oid, 'INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')
           OR has_any_column_privilege(c.oid, 'INSERT, UPDATE, REFERENCES'));

CREATE VIEW table_privileges AS
SELECT g.rolname::sql_identifier, coalesce(e.rolname, 'PUBLIC')::sql_identifier, current_database()::sql_identifier,
       n.nspname::sql_identifier, c.relname::sql_identifier, x.privilege_type::character_data,
       CASE WHEN x.is_grantable OR pg_has_role(e.oid, c.relowner, 'USAGE') THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE x.privilege_type WHEN 'SELECT' THEN 'YES' ELSE 'NO' END::yes_or_no
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     CROSS JOIN LATERAL aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) x
     JOIN pg_authid g ON g.oid = x.grantor LEFT JOIN pg_authid e ON e.oid = x.grantee
WHERE c.relkind IN ('r', 'v', 'f', 'p') AND x.privilege_type <> 'MAINTAIN'
      AND (x.grantee = 0 OR pg_has_role(x.grantor, 'USAGE') OR pg_has_role(x.grantee, 'USAGE'));

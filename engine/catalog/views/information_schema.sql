-- The views of schema information_schema, as the SQL standard describes them. Their columns' names and types
-- are facts (../facts); what they compute is said here, over catalogs and functions. Each is read with pg_catalog and
-- information_schema as its search path. Everywhere `b` is the type below: a domain's base type, or the type itself.

CREATE VIEW information_schema_catalog_name AS
SELECT current_database()::sql_identifier;

CREATE VIEW applicable_roles AS
SELECT m.rolname::sql_identifier, r.rolname::sql_identifier, CASE WHEN x.admin THEN 'YES' ELSE 'NO' END::yes_or_no
FROM (SELECT member, roleid, admin_option FROM pg_auth_members
      UNION ALL
      SELECT datdba, to_regrole('pg_database_owner')::oid, false FROM pg_database WHERE datname = current_database()
     ) x(member, role, admin)
     JOIN pg_authid m ON m.oid = x.member JOIN pg_authid r ON r.oid = x.role
WHERE pg_has_role(m.oid, 'USAGE');

CREATE VIEW administrable_role_authorizations AS
SELECT grantee, role_name, is_grantable FROM applicable_roles WHERE is_grantable = 'YES';

CREATE VIEW enabled_roles AS
SELECT rolname::sql_identifier FROM pg_authid WHERE pg_has_role(oid, 'USAGE');

CREATE VIEW attributes AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       a.attname::sql_identifier, a.attnum::cardinal_number, pg_get_expr(d.adbin, d.adrelid)::character_data,
       CASE WHEN a.attnotnull OR t.typtype = 'd' AND t.typnotnull THEN 'NO' ELSE 'YES' END::yes_or_no,
       CASE WHEN b.typelem <> 0 AND b.typlen = -1 THEN 'ARRAY' WHEN bn.nspname = 'pg_catalog'
            THEN format_type(b.oid, NULL) ELSE 'USER-DEFINED' END::character_data,
       _pg_char_max_length(b.oid, m.typmod)::cardinal_number, _pg_char_octet_length(b.oid, m.typmod)::cardinal_number,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       CASE WHEN o.oid IS NOT NULL THEN current_database() END::sql_identifier, o.nspname::sql_identifier,
       o.collname::sql_identifier,
       _pg_numeric_precision(b.oid, m.typmod)::cardinal_number,
       _pg_numeric_precision_radix(b.oid, m.typmod)::cardinal_number,
       _pg_numeric_scale(b.oid, m.typmod)::cardinal_number, _pg_datetime_precision(b.oid, m.typmod)::cardinal_number,
       _pg_interval_type(b.oid, m.typmod)::character_data, NULL::cardinal_number,
       current_database()::sql_identifier, bn.nspname::sql_identifier, b.typname::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier, NULL::cardinal_number,
       a.attnum::sql_identifier, 'NO'::yes_or_no
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
     JOIN pg_type t ON t.oid = a.atttypid
     CROSS JOIN LATERAL (SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.oid END,
                                CASE t.typtype WHEN 'd' THEN t.typtypmod ELSE a.atttypmod END) m(base, typmod)
     JOIN pg_type b ON b.oid = m.base JOIN pg_namespace bn ON bn.oid = b.typnamespace
     LEFT JOIN pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum
     LEFT JOIN (SELECT o.oid, o.collname, n.nspname FROM pg_collation o JOIN pg_namespace n ON n.oid = o.collnamespace
               ) o ON o.oid = a.attcollation AND o.oid <> 100
WHERE c.relkind = 'c' AND (pg_has_role(c.relowner, 'USAGE') OR has_type_privilege(c.reltype, 'USAGE'));

CREATE VIEW character_sets AS
SELECT NULL::sql_identifier, NULL::sql_identifier, getdatabaseencoding()::sql_identifier,
       CASE getdatabaseencoding() WHEN 'UTF8' THEN 'UCS' ELSE getdatabaseencoding() END::sql_identifier,
       getdatabaseencoding()::sql_identifier, current_database()::sql_identifier, o.nspname::sql_identifier,
       o.collname::sql_identifier
FROM pg_database d
     LEFT JOIN (SELECT o.collname, o.collcollate, o.collctype, n.nspname
                FROM pg_collation o JOIN pg_namespace n ON n.oid = o.collnamespace) o
     ON o.collcollate = d.datcollate AND o.collctype = d.datctype
WHERE d.datname = current_database()
ORDER BY char_length(o.collname) DESC, o.collname
LIMIT 1;

CREATE VIEW check_constraint_routine_usage AS
SELECT DISTINCT current_database()::sql_identifier, cn.nspname::sql_identifier, k.conname::sql_identifier,
       current_database()::sql_identifier, pn.nspname::sql_identifier, nameconcatoid(p.proname, p.oid)::sql_identifier
FROM pg_constraint k JOIN pg_namespace cn ON cn.oid = k.connamespace
     JOIN pg_depend d ON d.classid = 2606 AND d.objid = k.oid AND d.refclassid = 1255
     JOIN pg_proc p ON p.oid = d.refobjid JOIN pg_namespace pn ON pn.oid = p.pronamespace
WHERE k.contype = 'c' AND pg_has_role(p.proowner, 'USAGE');

CREATE VIEW check_constraints AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, k.conname::sql_identifier,
       substring(pg_get_constraintdef(k.oid) FROM 7)::character_data
FROM pg_constraint k LEFT JOIN pg_namespace n ON n.oid = k.connamespace
     LEFT JOIN pg_class c ON c.oid = k.conrelid LEFT JOIN pg_type t ON t.oid = k.contypid
WHERE k.contype = 'c' AND pg_has_role(coalesce(c.relowner, t.typowner), 'USAGE')
UNION ALL
SELECT current_database()::sql_identifier, n.nspname::sql_identifier,
       concat_ws('_', n.oid, c.oid, a.attnum, 'not_null')::sql_identifier, (a.attname || ' IS NOT NULL')::character_data
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid
WHERE a.attnum > 0 AND NOT a.attisdropped AND a.attnotnull AND c.relkind IN ('r', 'p')
      AND pg_has_role(c.relowner, 'USAGE');

CREATE VIEW collations AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, o.collname::sql_identifier,
       'NO PAD'::character_data
FROM pg_collation o JOIN pg_namespace n ON n.oid = o.collnamespace
WHERE o.collencoding IN (-1, (SELECT encoding FROM pg_database WHERE datname = current_database()));

CREATE VIEW collation_character_set_applicability AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, o.collname::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, getdatabaseencoding()::sql_identifier
FROM pg_collation o JOIN pg_namespace n ON n.oid = o.collnamespace
WHERE o.collencoding IN (-1, (SELECT encoding FROM pg_database WHERE datname = current_database()));

CREATE VIEW column_column_usage AS
SELECT DISTINCT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       u.attname::sql_identifier, g.attname::sql_identifier
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute g ON g.attrelid = c.oid AND g.attgenerated <> ''
     JOIN pg_attrdef e ON e.adrelid = c.oid AND e.adnum = g.attnum
     JOIN pg_depend d ON d.classid = 2604 AND d.objid = e.oid AND d.refclassid = 1259 AND d.refobjid = c.oid
     JOIN pg_attribute u ON u.attrelid = c.oid AND u.attnum = d.refobjsubid AND u.attnum <> g.attnum
WHERE pg_has_role(c.relowner, 'USAGE');

CREATE VIEW column_domain_usage AS
SELECT current_database()::sql_identifier, tn.nspname::sql_identifier, t.typname::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       a.attname::sql_identifier
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
     JOIN pg_type t ON t.oid = a.atttypid JOIN pg_namespace tn ON tn.oid = t.typnamespace
WHERE t.typtype = 'd' AND c.relkind IN ('r', 'v', 'f', 'p') AND pg_has_role(t.typowner, 'USAGE');

CREATE VIEW column_privileges AS
SELECT g.rolname::sql_identifier, coalesce(e.rolname, 'PUBLIC')::sql_identifier, current_database()::sql_identifier,
       n.nspname::sql_identifier, x.relname::sql_identifier, x.attname::sql_identifier,
       x.privilege_type::character_data,
       CASE WHEN x.is_grantable OR pg_has_role(e.oid, x.relowner, 'USAGE') THEN 'YES' ELSE 'NO' END::yes_or_no
FROM (SELECT c.relnamespace, c.relname, c.relowner, a.attname, i.grantor, i.grantee, i.privilege_type, i.is_grantable
      FROM pg_class c CROSS JOIN LATERAL aclexplode(coalesce(c.relacl, acldefault('r', c.relowner))) i
           JOIN pg_attribute a ON a.attrelid = c.oid
      WHERE c.relkind IN ('r', 'v', 'f', 'p') AND a.attnum > 0 AND NOT a.attisdropped
      UNION
      SELECT c.relnamespace, c.relname, c.relowner, a.attname, i.grantor, i.grantee, i.privilege_type, i.is_grantable
      FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid CROSS JOIN LATERAL aclexplode(a.attacl) i
      WHERE c.relkind IN ('r', 'v', 'f', 'p') AND a.attnum > 0 AND NOT a.attisdropped
     ) x
     JOIN pg_namespace n ON n.oid = x.relnamespace JOIN pg_authid g ON g.oid = x.grantor
     LEFT JOIN pg_authid e ON e.oid = x.grantee
WHERE x.privilege_type IN ('INSERT', 'SELECT', 'UPDATE', 'REFERENCES')
      AND (x.grantee = 0 OR pg_has_role(x.grantor, 'USAGE') OR pg_has_role(x.grantee, 'USAGE'));

CREATE VIEW column_udt_usage AS
SELECT current_database()::sql_identifier, bn.nspname::sql_identifier, b.typname::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       a.attname::sql_identifier
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
     JOIN pg_type t ON t.oid = a.atttypid
     JOIN pg_type b ON b.oid = CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.oid END
     JOIN pg_namespace bn ON bn.oid = b.typnamespace
WHERE c.relkind IN ('r', 'v', 'f', 'p') AND pg_has_role(b.typowner, 'USAGE');

CREATE VIEW columns AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       a.attname::sql_identifier, a.attnum::cardinal_number,
       CASE WHEN a.attgenerated = '' THEN pg_get_expr(d.adbin, d.adrelid) END::character_data,
       CASE WHEN a.attnotnull OR t.typtype = 'd' AND t.typnotnull THEN 'NO' ELSE 'YES' END::yes_or_no,
       CASE WHEN b.typelem <> 0 AND b.typlen = -1 THEN 'ARRAY' WHEN bn.nspname = 'pg_catalog'
            THEN format_type(b.oid, NULL) ELSE 'USER-DEFINED' END::character_data,
       _pg_char_max_length(b.oid, m.typmod)::cardinal_number, _pg_char_octet_length(b.oid, m.typmod)::cardinal_number,
       _pg_numeric_precision(b.oid, m.typmod)::cardinal_number,
       _pg_numeric_precision_radix(b.oid, m.typmod)::cardinal_number,
       _pg_numeric_scale(b.oid, m.typmod)::cardinal_number, _pg_datetime_precision(b.oid, m.typmod)::cardinal_number,
       _pg_interval_type(b.oid, m.typmod)::character_data, NULL::cardinal_number,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       CASE WHEN o.oid IS NOT NULL THEN current_database() END::sql_identifier, o.nspname::sql_identifier,
       o.collname::sql_identifier,
       CASE WHEN t.typtype = 'd' THEN current_database() END::sql_identifier,
       CASE WHEN t.typtype = 'd' THEN tn.nspname END::sql_identifier,
       CASE WHEN t.typtype = 'd' THEN t.typname END::sql_identifier,
       current_database()::sql_identifier, bn.nspname::sql_identifier, b.typname::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier, NULL::cardinal_number,
       a.attnum::sql_identifier, 'NO'::yes_or_no,
       CASE WHEN a.attidentity <> '' THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE a.attidentity WHEN 'a' THEN 'ALWAYS' WHEN 'd' THEN 'BY DEFAULT' END::character_data,
       s.seqstart::character_data, s.seqincrement::character_data, s.seqmax::character_data, s.seqmin::character_data,
       CASE WHEN s.seqcycle THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE WHEN a.attgenerated <> '' THEN 'ALWAYS' ELSE 'NEVER' END::character_data,
       CASE WHEN a.attgenerated <> '' THEN pg_get_expr(d.adbin, d.adrelid) END::character_data,
       CASE WHEN c.relkind IN ('r', 'p') OR pg_column_is_updatable(c.oid, a.attnum, false)
            THEN 'YES' ELSE 'NO' END::yes_or_no
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped
     JOIN pg_type t ON t.oid = a.atttypid JOIN pg_namespace tn ON tn.oid = t.typnamespace
     CROSS JOIN LATERAL (SELECT CASE t.typtype WHEN 'd' THEN t.typbasetype ELSE t.oid END,
                                CASE t.typtype WHEN 'd' THEN t.typtypmod ELSE a.atttypmod END) m(base, typmod)
     JOIN pg_type b ON b.oid = m.base JOIN pg_namespace bn ON bn.oid = b.typnamespace
     LEFT JOIN pg_attrdef d ON d.adrelid = c.oid AND d.adnum = a.attnum
     LEFT JOIN (SELECT o.oid, o.collname, n.nspname FROM pg_collation o JOIN pg_namespace n ON n.oid = o.collnamespace
               ) o ON o.oid = a.attcollation AND o.oid <> 100
     LEFT JOIN pg_depend i ON a.attidentity <> '' AND i.refclassid = 1259 AND i.refobjid = c.oid
                              AND i.refobjsubid = a.attnum AND i.classid = 1259 AND i.deptype = 'i'
     LEFT JOIN pg_sequence s ON s.seqrelid = i.objid
WHERE c.relkind IN ('r', 'v', 'f', 'p') AND NOT pg_is_other_temp_schema(n.oid)
      AND (pg_has_role(c.relowner, 'USAGE')
           OR has_column_privilege(c.oid, a.attnum, 'SELECT, INSERT, UPDATE, REFERENCES'));

CREATE VIEW constraint_column_usage AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       a.attname::sql_identifier, current_database()::sql_identifier, kn.nspname::sql_identifier,
       k.conname::sql_identifier
FROM pg_constraint k JOIN pg_namespace kn ON kn.oid = k.connamespace
     JOIN pg_class c ON c.oid = CASE k.contype WHEN 'f' THEN k.confrelid ELSE k.conrelid END
     JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute a ON a.attrelid = c.oid
                            AND a.attnum = ANY (CASE k.contype WHEN 'f' THEN k.confkey ELSE k.conkey END)
WHERE k.contype IN ('c', 'p', 'u', 'f') AND NOT a.attisdropped AND c.relkind IN ('r', 'p')
      AND pg_has_role(c.relowner, 'USAGE');

CREATE VIEW constraint_table_usage AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       current_database()::sql_identifier, kn.nspname::sql_identifier, k.conname::sql_identifier
FROM pg_constraint k JOIN pg_namespace kn ON kn.oid = k.connamespace
     JOIN pg_class c ON c.oid = CASE k.contype WHEN 'f' THEN k.confrelid ELSE k.conrelid END
     JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE k.contype IN ('p', 'u', 'f') AND c.relkind IN ('r', 'p') AND pg_has_role(c.relowner, 'USAGE');

CREATE VIEW data_type_privileges AS
SELECT current_database()::sql_identifier, x.schema, x.name, x.type::character_data, x.dtd
FROM (SELECT udt_schema, udt_name, 'USER-DEFINED TYPE', dtd_identifier FROM attributes
      UNION ALL
      SELECT table_schema, table_name, 'TABLE', dtd_identifier FROM columns
      UNION ALL
      SELECT domain_schema, domain_name, 'DOMAIN', dtd_identifier FROM domains
      UNION ALL
      SELECT specific_schema, specific_name, 'ROUTINE', dtd_identifier FROM parameters
      UNION ALL
      SELECT specific_schema, specific_name, 'ROUTINE', dtd_identifier FROM routines) x(schema, name, type, dtd);

CREATE VIEW domain_constraints AS
SELECT current_database()::sql_identifier, kn.nspname::sql_identifier, k.conname::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, t.typname::sql_identifier,
       CASE WHEN k.condeferrable THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE WHEN k.condeferred THEN 'YES' ELSE 'NO' END::yes_or_no
FROM pg_constraint k JOIN pg_namespace kn ON kn.oid = k.connamespace
     JOIN pg_type t ON t.oid = k.contypid JOIN pg_namespace n ON n.oid = t.typnamespace
WHERE pg_has_role(t.typowner, 'USAGE') OR has_type_privilege(t.oid, 'USAGE');

CREATE VIEW domain_udt_usage AS
SELECT current_database()::sql_identifier, bn.nspname::sql_identifier, b.typname::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, t.typname::sql_identifier
FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
     JOIN pg_type b ON b.oid = t.typbasetype JOIN pg_namespace bn ON bn.oid = b.typnamespace
WHERE t.typtype = 'd' AND pg_has_role(b.typowner, 'USAGE');

CREATE VIEW domains AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, t.typname::sql_identifier,
       CASE bn.nspname WHEN 'pg_catalog' THEN format_type(b.oid, NULL) ELSE 'USER-DEFINED' END::character_data,
       _pg_char_max_length(b.oid, t.typtypmod)::cardinal_number,
       _pg_char_octet_length(b.oid, t.typtypmod)::cardinal_number,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       CASE WHEN o.oid IS NOT NULL THEN current_database() END::sql_identifier, o.nspname::sql_identifier,
       o.collname::sql_identifier,
       _pg_numeric_precision(b.oid, t.typtypmod)::cardinal_number,
       _pg_numeric_precision_radix(b.oid, t.typtypmod)::cardinal_number,
       _pg_numeric_scale(b.oid, t.typtypmod)::cardinal_number,
       _pg_datetime_precision(b.oid, t.typtypmod)::cardinal_number,
       _pg_interval_type(b.oid, t.typtypmod)::character_data, NULL::cardinal_number, t.typdefault::character_data,
       current_database()::sql_identifier, bn.nspname::sql_identifier, b.typname::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier, NULL::cardinal_number, 1::sql_identifier
FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
     JOIN pg_type b ON b.oid = t.typbasetype JOIN pg_namespace bn ON bn.oid = b.typnamespace
     LEFT JOIN (SELECT o.oid, o.collname, n.nspname FROM pg_collation o JOIN pg_namespace n ON n.oid = o.collnamespace
               ) o ON o.oid = t.typcollation AND o.oid <> 100
WHERE t.typtype = 'd' AND (pg_has_role(t.typowner, 'USAGE') OR has_type_privilege(t.oid, 'USAGE'));

CREATE VIEW element_types AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, x.name::sql_identifier, x.kind::character_data,
       x.dtd::sql_identifier,
       CASE WHEN b.typelem <> 0 AND b.typlen = -1 THEN 'ARRAY' WHEN bn.nspname = 'pg_catalog'
            THEN format_type(b.oid, NULL) ELSE 'USER-DEFINED' END::character_data,
       NULL::cardinal_number, NULL::cardinal_number, NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       CASE WHEN o.oid IS NOT NULL THEN current_database() END::sql_identifier, o.nspname::sql_identifier,
       o.collname::sql_identifier,
       NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::character_data,
       NULL::cardinal_number, NULL::character_data,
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

CREATE VIEW key_column_usage AS
SELECT current_database()::sql_identifier, kn.nspname::sql_identifier, k.conname::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       a.attname::sql_identifier,
       x.place::cardinal_number,
       CASE k.contype WHEN 'f' THEN _pg_index_position(k.conindid, k.confkey[x.place]) END::cardinal_number
FROM pg_constraint k JOIN pg_namespace kn ON kn.oid = k.connamespace
     JOIN pg_class c ON c.oid = k.conrelid JOIN pg_namespace n ON n.oid = c.relnamespace
     CROSS JOIN LATERAL unnest(k.conkey) WITH ORDINALITY x(attnum, place)
     JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = x.attnum
WHERE k.contype IN ('p', 'u', 'f') AND c.relkind IN ('r', 'p') AND NOT a.attisdropped
      AND NOT pg_is_other_temp_schema(n.oid)
      AND (pg_has_role(c.relowner, 'USAGE')
           OR has_column_privilege(c.oid, a.attnum, 'SELECT, INSERT, UPDATE, REFERENCES'));

CREATE VIEW parameters AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, nameconcatoid(p.proname, p.oid)::sql_identifier,
       x.place::cardinal_number,
       CASE p.proargmodes[x.place] WHEN 'o' THEN 'OUT' WHEN 't' THEN 'OUT' WHEN 'b' THEN 'INOUT'
            ELSE 'IN' END::character_data,
       'NO'::yes_or_no, 'NO'::yes_or_no, nullif(p.proargnames[x.place], '')::sql_identifier,
       CASE WHEN t.typelem <> 0 AND t.typlen = -1 THEN 'ARRAY' WHEN tn.nspname = 'pg_catalog'
            THEN format_type(t.oid, NULL) ELSE 'USER-DEFINED' END::character_data,
       NULL::cardinal_number, NULL::cardinal_number, NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::character_data,
       NULL::cardinal_number, current_database()::sql_identifier, tn.nspname::sql_identifier, t.typname::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier, NULL::cardinal_number, x.place::sql_identifier,
       CASE WHEN pg_has_role(p.proowner, 'USAGE')
            THEN pg_get_function_arg_default(p.oid, x.place::integer) END::character_data
FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
     CROSS JOIN LATERAL unnest(coalesce(p.proallargtypes, p.proargtypes::oid[])) WITH ORDINALITY x(type, place)
     JOIN pg_type t ON t.oid = x.type JOIN pg_namespace tn ON tn.oid = t.typnamespace
WHERE pg_has_role(p.proowner, 'USAGE') OR has_function_privilege(p.oid, 'EXECUTE');

CREATE VIEW referential_constraints AS
SELECT current_database()::sql_identifier, kn.nspname::sql_identifier, k.conname::sql_identifier,
       CASE WHEN u.oid IS NOT NULL THEN current_database() END::sql_identifier, un.nspname::sql_identifier,
       u.conname::sql_identifier,
       CASE k.confmatchtype WHEN 'f' THEN 'FULL' WHEN 'p' THEN 'PARTIAL' WHEN 's' THEN 'NONE' END::character_data,
       CASE k.confupdtype WHEN 'c' THEN 'CASCADE' WHEN 'n' THEN 'SET NULL' WHEN 'd' THEN 'SET DEFAULT'
            WHEN 'r' THEN 'RESTRICT' WHEN 'a' THEN 'NO ACTION' END::character_data,
       CASE k.confdeltype WHEN 'c' THEN 'CASCADE' WHEN 'n' THEN 'SET NULL' WHEN 'd' THEN 'SET DEFAULT'
            WHEN 'r' THEN 'RESTRICT' WHEN 'a' THEN 'NO ACTION' END::character_data
FROM pg_constraint k JOIN pg_namespace kn ON kn.oid = k.connamespace JOIN pg_class c ON c.oid = k.conrelid
     -- As in PostgreSQL, a partition's foreign key has a second row without a unique constraint.
     LEFT JOIN pg_depend d ON d.classid = 2606 AND d.objid = k.oid AND d.refclassid = 1259 AND d.refobjsubid = 0
     LEFT JOIN pg_constraint u ON u.conrelid = k.confrelid AND u.conindid = d.refobjid AND u.contype IN ('p', 'u')
     LEFT JOIN pg_namespace un ON un.oid = u.connamespace
WHERE k.contype = 'f'
      AND (pg_has_role(c.relowner, 'USAGE')
           OR has_table_privilege(c.oid, 'INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')
           OR has_any_column_privilege(c.oid, 'INSERT, UPDATE, REFERENCES'));

CREATE VIEW role_column_grants AS
SELECT * FROM column_privileges
WHERE grantor IN (SELECT role_name FROM enabled_roles) OR grantee IN (SELECT role_name FROM enabled_roles);

CREATE VIEW routine_column_usage AS
SELECT DISTINCT current_database()::sql_identifier, pn.nspname::sql_identifier,
       nameconcatoid(p.proname, p.oid)::sql_identifier, current_database()::sql_identifier, pn.nspname::sql_identifier,
       p.proname::sql_identifier, current_database()::sql_identifier, n.nspname::sql_identifier,
       c.relname::sql_identifier, a.attname::sql_identifier
FROM pg_proc p JOIN pg_namespace pn ON pn.oid = p.pronamespace
     JOIN pg_depend d ON d.classid = 1255 AND d.objid = p.oid AND d.refclassid = 1259
     JOIN pg_class c ON c.oid = d.refobjid JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = d.refobjsubid
WHERE c.relkind IN ('r', 'v', 'f', 'p') AND pg_has_role(c.relowner, 'USAGE');

CREATE VIEW routine_privileges AS
SELECT g.rolname::sql_identifier, coalesce(e.rolname, 'PUBLIC')::sql_identifier, current_database()::sql_identifier,
       n.nspname::sql_identifier, nameconcatoid(p.proname, p.oid)::sql_identifier, current_database()::sql_identifier,
       n.nspname::sql_identifier, p.proname::sql_identifier, x.privilege_type::character_data,
       CASE WHEN x.is_grantable OR pg_has_role(e.oid, p.proowner, 'USAGE') THEN 'YES' ELSE 'NO' END::yes_or_no
FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace
     CROSS JOIN LATERAL aclexplode(coalesce(p.proacl, acldefault('f', p.proowner))) x
     JOIN pg_authid g ON g.oid = x.grantor LEFT JOIN pg_authid e ON e.oid = x.grantee
WHERE x.privilege_type = 'EXECUTE'
      AND (x.grantee = 0 OR pg_has_role(x.grantor, 'USAGE') OR pg_has_role(x.grantee, 'USAGE'));

CREATE VIEW role_routine_grants AS
SELECT * FROM routine_privileges
WHERE grantor IN (SELECT role_name FROM enabled_roles) OR grantee IN (SELECT role_name FROM enabled_roles);

CREATE VIEW routine_routine_usage AS
SELECT DISTINCT current_database()::sql_identifier, pn.nspname::sql_identifier,
       nameconcatoid(p.proname, p.oid)::sql_identifier, current_database()::sql_identifier, un.nspname::sql_identifier,
       nameconcatoid(u.proname, u.oid)::sql_identifier
FROM pg_proc p JOIN pg_namespace pn ON pn.oid = p.pronamespace
     JOIN pg_depend d ON d.classid = 1255 AND d.objid = p.oid AND d.refclassid = 1255
     JOIN pg_proc u ON u.oid = d.refobjid JOIN pg_namespace un ON un.oid = u.pronamespace
WHERE p.prokind IN ('f', 'p') AND u.prokind IN ('f', 'p') AND pg_has_role(u.proowner, 'USAGE');

CREATE VIEW routine_sequence_usage AS
SELECT DISTINCT current_database()::sql_identifier, pn.nspname::sql_identifier,
       nameconcatoid(p.proname, p.oid)::sql_identifier, current_database()::sql_identifier, pn.nspname::sql_identifier,
       p.proname::sql_identifier, current_database()::sql_identifier, n.nspname::sql_identifier,
       c.relname::sql_identifier
FROM pg_proc p JOIN pg_namespace pn ON pn.oid = p.pronamespace
     JOIN pg_depend d ON d.classid = 1255 AND d.objid = p.oid AND d.refclassid = 1259
     JOIN pg_class c ON c.oid = d.refobjid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'S' AND pg_has_role(c.relowner, 'USAGE');

CREATE VIEW routine_table_usage AS
SELECT DISTINCT current_database()::sql_identifier, pn.nspname::sql_identifier,
       nameconcatoid(p.proname, p.oid)::sql_identifier, current_database()::sql_identifier, pn.nspname::sql_identifier,
       p.proname::sql_identifier, current_database()::sql_identifier, n.nspname::sql_identifier,
       c.relname::sql_identifier
FROM pg_proc p JOIN pg_namespace pn ON pn.oid = p.pronamespace
     JOIN pg_depend d ON d.classid = 1255 AND d.objid = p.oid AND d.refclassid = 1259
     JOIN pg_class c ON c.oid = d.refobjid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'v', 'f', 'p') AND pg_has_role(c.relowner, 'USAGE');

CREATE VIEW routines AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, nameconcatoid(p.proname, p.oid)::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, p.proname::sql_identifier,
       CASE p.prokind WHEN 'f' THEN 'FUNCTION' WHEN 'p' THEN 'PROCEDURE' END::character_data,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       CASE WHEN p.prokind = 'p' THEN NULL WHEN t.typelem <> 0 AND t.typlen = -1 THEN 'ARRAY'
            WHEN tn.nspname = 'pg_catalog' THEN format_type(t.oid, NULL) ELSE 'USER-DEFINED' END::character_data,
       NULL::cardinal_number, NULL::cardinal_number, NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::character_data,
       NULL::cardinal_number,
       CASE WHEN p.prokind <> 'p' THEN current_database() END::sql_identifier,
       CASE WHEN p.prokind <> 'p' THEN tn.nspname END::sql_identifier,
       CASE WHEN p.prokind <> 'p' THEN t.typname END::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier, NULL::cardinal_number,
       CASE WHEN p.prokind <> 'p' THEN 0 END::sql_identifier,
       CASE l.lanname WHEN 'sql' THEN 'SQL' ELSE 'EXTERNAL' END::character_data,
       CASE WHEN pg_has_role(p.proowner, 'USAGE') THEN p.prosrc END::character_data,
       CASE l.lanname WHEN 'c' THEN p.prosrc END::character_data, upper(l.lanname)::character_data,
       'GENERAL'::character_data, CASE p.provolatile WHEN 'i' THEN 'YES' ELSE 'NO' END::yes_or_no,
       'MODIFIES'::character_data,
       CASE WHEN p.prokind = 'p' THEN NULL WHEN p.proisstrict THEN 'YES' ELSE 'NO' END::yes_or_no,
       NULL::character_data, 'YES'::yes_or_no, 0::cardinal_number, NULL::yes_or_no, NULL::yes_or_no,
       CASE WHEN p.prosecdef THEN 'DEFINER' ELSE 'INVOKER' END::character_data,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier, 'NO'::yes_or_no, NULL::time_stamp,
       NULL::time_stamp, NULL::yes_or_no, 'NO'::yes_or_no, NULL::character_data, NULL::yes_or_no,
       NULL::cardinal_number, NULL::cardinal_number, NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::character_data,
       NULL::cardinal_number, NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier, NULL::cardinal_number, NULL::sql_identifier
FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace JOIN pg_language l ON l.oid = p.prolang
     LEFT JOIN pg_type t ON t.oid = p.prorettype LEFT JOIN pg_namespace tn ON tn.oid = t.typnamespace
WHERE pg_has_role(p.proowner, 'USAGE') OR has_function_privilege(p.oid, 'EXECUTE');

CREATE VIEW schemata AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, o.rolname::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier, NULL::character_data
FROM pg_namespace n JOIN pg_authid o ON o.oid = n.nspowner
WHERE pg_has_role(n.nspowner, 'USAGE') OR has_schema_privilege(n.oid, 'CREATE, USAGE');

CREATE VIEW sequences AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       format_type(s.seqtypid, NULL)::character_data, _pg_numeric_precision(s.seqtypid, -1)::cardinal_number,
       2::cardinal_number, 0::cardinal_number, s.seqstart::character_data, s.seqmin::character_data,
       s.seqmax::character_data, s.seqincrement::character_data,
       CASE WHEN s.seqcycle THEN 'YES' ELSE 'NO' END::yes_or_no
FROM pg_sequence s JOIN pg_class c ON c.oid = s.seqrelid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'S' AND NOT pg_is_other_temp_schema(n.oid)
      AND NOT EXISTS (SELECT 1 FROM pg_depend WHERE classid = 1259 AND objid = c.oid AND deptype = 'i')
      AND (pg_has_role(c.relowner, 'USAGE') OR has_sequence_privilege(c.oid, 'SELECT, UPDATE, USAGE'));

CREATE VIEW table_constraints AS
SELECT current_database()::sql_identifier, x.schema::sql_identifier, x.name::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier, x.type::character_data,
       CASE WHEN x.may_wait THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE WHEN x.waits THEN 'YES' ELSE 'NO' END::yes_or_no, 'YES'::yes_or_no,
       CASE x.nulls_equal WHEN true THEN 'NO' WHEN false THEN 'YES' END::yes_or_no
FROM (SELECT k.conrelid, n.nspname, k.conname,
             CASE k.contype WHEN 'c' THEN 'CHECK' WHEN 'f' THEN 'FOREIGN KEY' WHEN 'p' THEN 'PRIMARY KEY'
                  WHEN 'u' THEN 'UNIQUE' END,
             k.condeferrable, k.condeferred,
             CASE k.contype WHEN 'u'
                  THEN (SELECT indnullsnotdistinct FROM pg_index WHERE indexrelid = k.conindid) END
      FROM pg_constraint k JOIN pg_namespace n ON n.oid = k.connamespace
      WHERE k.contype IN ('c', 'f', 'p', 'u')
      UNION ALL
      SELECT c.oid, n.nspname, concat_ws('_', n.oid, c.oid, a.attnum, 'not_null'), 'CHECK', false, false, NULL
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace JOIN pg_attribute a ON a.attrelid = c.oid
      WHERE c.relkind IN ('r', 'p') AND a.attnotnull AND a.attnum > 0 AND NOT a.attisdropped
     ) x(relation, schema, name, type, may_wait, waits, nulls_equal)
     JOIN pg_class c ON c.oid = x.relation JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p') AND NOT pg_is_other_temp_schema(n.oid)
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
WHERE c.relkind IN ('r', 'v', 'f', 'p')
      AND (x.grantee = 0 OR pg_has_role(x.grantor, 'USAGE') OR pg_has_role(x.grantee, 'USAGE'));

CREATE VIEW role_table_grants AS
SELECT * FROM table_privileges
WHERE grantor IN (SELECT role_name FROM enabled_roles) OR grantee IN (SELECT role_name FROM enabled_roles);

CREATE VIEW tables AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       CASE WHEN n.oid = pg_my_temp_schema() THEN 'LOCAL TEMPORARY' WHEN c.relkind = 'v' THEN 'VIEW'
            WHEN c.relkind = 'f' THEN 'FOREIGN' ELSE 'BASE TABLE' END::character_data,
       NULL::sql_identifier, NULL::character_data,
       CASE WHEN t.oid IS NOT NULL THEN current_database() END::sql_identifier, tn.nspname::sql_identifier,
       t.typname::sql_identifier,
       CASE WHEN c.relkind IN ('r', 'p') OR pg_relation_is_updatable(c.oid, false) & 8 = 8
            THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE WHEN t.oid IS NOT NULL THEN 'YES' ELSE 'NO' END::yes_or_no, NULL::character_data
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     LEFT JOIN pg_type t ON t.oid = c.reloftype LEFT JOIN pg_namespace tn ON tn.oid = t.typnamespace
WHERE c.relkind IN ('r', 'v', 'f', 'p') AND NOT pg_is_other_temp_schema(n.oid)
      AND (pg_has_role(c.relowner, 'USAGE')
           OR has_table_privilege(c.oid, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')
           OR has_any_column_privilege(c.oid, 'SELECT, INSERT, UPDATE, REFERENCES'));

CREATE VIEW transforms AS
SELECT current_database()::sql_identifier, tn.nspname::sql_identifier, t.typname::sql_identifier,
       current_database()::sql_identifier, pn.nspname::sql_identifier, nameconcatoid(p.proname, p.oid)::sql_identifier,
       l.lanname::sql_identifier, x.direction::character_data
FROM pg_transform r JOIN pg_type t ON t.oid = r.trftype JOIN pg_namespace tn ON tn.oid = t.typnamespace
     JOIN pg_language l ON l.oid = r.trflang
     CROSS JOIN LATERAL (VALUES (r.trffromsql, 'FROM SQL'), (r.trftosql, 'TO SQL')) x(function, direction)
     JOIN pg_proc p ON p.oid = x.function JOIN pg_namespace pn ON pn.oid = p.pronamespace
WHERE pg_has_role(t.typowner, 'USAGE') OR has_type_privilege(t.oid, 'USAGE');

CREATE VIEW triggered_update_columns AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, t.tgname::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       a.attname::sql_identifier
FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = ANY (t.tgattr)
WHERE NOT t.tgisinternal AND NOT pg_is_other_temp_schema(n.oid)
      AND (pg_has_role(c.relowner, 'USAGE')
           OR has_column_privilege(c.oid, a.attnum, 'INSERT, UPDATE, REFERENCES'));

CREATE VIEW triggers AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, t.tgname::sql_identifier, e.name::character_data,
       current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       rank() OVER (PARTITION BY c.oid, e.bit, t.tgtype & 1, t.tgtype & 66 ORDER BY t.tgname)::cardinal_number,
       CASE WHEN pg_has_role(c.relowner, 'USAGE')
            THEN (regexp_match(x.text, ' FOR EACH (?:ROW|STATEMENT) WHEN \((.*)\) EXECUTE FUNCTION '))[1]
            END::character_data,
       substring(x.text FROM ' FOR EACH (?:ROW|STATEMENT)(?: WHEN \(.*\))? (EXECUTE FUNCTION .*)$')::character_data,
       CASE WHEN t.tgtype & 1 = 1 THEN 'ROW' ELSE 'STATEMENT' END::character_data,
       CASE t.tgtype & 66 WHEN 2 THEN 'BEFORE' WHEN 64 THEN 'INSTEAD OF' ELSE 'AFTER' END::character_data,
       t.tgoldtable::sql_identifier, t.tgnewtable::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::time_stamp
FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN (VALUES (4, 'INSERT'), (8, 'DELETE'), (16, 'UPDATE')) e(bit, name) ON t.tgtype & e.bit <> 0
     CROSS JOIN LATERAL (SELECT pg_get_triggerdef(t.oid)) x(text)
WHERE NOT t.tgisinternal AND NOT pg_is_other_temp_schema(n.oid)
      AND (pg_has_role(c.relowner, 'USAGE')
           OR has_table_privilege(c.oid, 'INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')
           OR has_any_column_privilege(c.oid, 'INSERT, UPDATE, REFERENCES'));

CREATE VIEW udt_privileges AS
SELECT g.rolname::sql_identifier, coalesce(e.rolname, 'PUBLIC')::sql_identifier, current_database()::sql_identifier,
       n.nspname::sql_identifier, t.typname::sql_identifier, 'TYPE USAGE'::character_data,
       CASE WHEN x.is_grantable OR pg_has_role(e.oid, t.typowner, 'USAGE') THEN 'YES' ELSE 'NO' END::yes_or_no
FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace
     CROSS JOIN LATERAL aclexplode(coalesce(t.typacl, acldefault('T', t.typowner))) x
     JOIN pg_authid g ON g.oid = x.grantor LEFT JOIN pg_authid e ON e.oid = x.grantee
WHERE t.typtype = 'c' AND x.privilege_type = 'USAGE'
      AND (x.grantee = 0 OR pg_has_role(x.grantor, 'USAGE') OR pg_has_role(x.grantee, 'USAGE'));

CREATE VIEW role_udt_grants AS
SELECT * FROM udt_privileges
WHERE grantor IN (SELECT role_name FROM enabled_roles) OR grantee IN (SELECT role_name FROM enabled_roles);

-- A sequence on which nobody was granted anything is not shown, as PostgreSQL has it.
CREATE VIEW usage_privileges AS
SELECT o.rolname::sql_identifier, 'PUBLIC'::sql_identifier, current_database()::sql_identifier,
       n.nspname::sql_identifier, c.collname::sql_identifier, 'COLLATION'::character_data, 'USAGE'::character_data,
       'NO'::yes_or_no
FROM pg_collation c JOIN pg_namespace n ON n.oid = c.collnamespace JOIN pg_authid o ON o.oid = c.collowner
WHERE c.collencoding IN (-1, (SELECT encoding FROM pg_database WHERE datname = current_database()))
UNION ALL
SELECT g.rolname::sql_identifier, coalesce(e.rolname, 'PUBLIC')::sql_identifier, current_database()::sql_identifier,
       s.schema::sql_identifier, s.name::sql_identifier, s.kind::character_data, 'USAGE'::character_data,
       CASE WHEN x.is_grantable OR pg_has_role(e.oid, s.owner, 'USAGE') THEN 'YES' ELSE 'NO' END::yes_or_no
FROM (SELECT n.nspname, t.typname, 'DOMAIN', t.typowner, coalesce(t.typacl, acldefault('T', t.typowner))
      FROM pg_type t JOIN pg_namespace n ON n.oid = t.typnamespace WHERE t.typtype = 'd'
      UNION ALL
      SELECT '', fdwname, 'FOREIGN DATA WRAPPER', fdwowner, coalesce(fdwacl, acldefault('F', fdwowner))
      FROM pg_foreign_data_wrapper
      UNION ALL
      SELECT '', srvname, 'FOREIGN SERVER', srvowner, coalesce(srvacl, acldefault('S', srvowner))
      FROM pg_foreign_server
      UNION ALL
      SELECT n.nspname, c.relname, 'SEQUENCE', c.relowner, c.relacl
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE c.relkind = 'S'
     ) s(schema, name, kind, owner, acl)
     CROSS JOIN LATERAL aclexplode(s.acl) x
     JOIN pg_authid g ON g.oid = x.grantor LEFT JOIN pg_authid e ON e.oid = x.grantee
WHERE x.privilege_type = 'USAGE'
      AND (x.grantee = 0 OR pg_has_role(x.grantor, 'USAGE') OR pg_has_role(x.grantee, 'USAGE'));

CREATE VIEW role_usage_grants AS
SELECT * FROM usage_privileges
WHERE grantor IN (SELECT role_name FROM enabled_roles) OR grantee IN (SELECT role_name FROM enabled_roles);

CREATE VIEW user_defined_types AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       'STRUCTURED'::character_data, 'YES'::yes_or_no, NULL::yes_or_no, NULL::character_data, NULL::character_data,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier, NULL::character_data, NULL::character_data,
       NULL::cardinal_number, NULL::cardinal_number, NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::sql_identifier, NULL::sql_identifier, NULL::sql_identifier,
       NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::cardinal_number, NULL::character_data,
       NULL::cardinal_number, NULL::sql_identifier, NULL::sql_identifier
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind = 'c' AND (pg_has_role(c.relowner, 'USAGE') OR has_type_privilege(c.reltype, 'USAGE'));

CREATE VIEW view_column_usage AS
SELECT DISTINCT current_database()::sql_identifier, vn.nspname::sql_identifier, v.relname::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       a.attname::sql_identifier
FROM pg_class v JOIN pg_namespace vn ON vn.oid = v.relnamespace JOIN pg_rewrite r ON r.ev_class = v.oid
     JOIN pg_depend d ON d.classid = 2618 AND d.objid = r.oid AND d.refclassid = 1259 AND d.refobjid <> v.oid
     JOIN pg_class c ON c.oid = d.refobjid JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum = d.refobjsubid
WHERE v.relkind = 'v' AND r.ev_type = '1' AND c.relkind IN ('r', 'v', 'f', 'p') AND pg_has_role(c.relowner, 'USAGE');

CREATE VIEW view_routine_usage AS
SELECT DISTINCT current_database()::sql_identifier, vn.nspname::sql_identifier, v.relname::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, nameconcatoid(p.proname, p.oid)::sql_identifier
FROM pg_class v JOIN pg_namespace vn ON vn.oid = v.relnamespace JOIN pg_rewrite r ON r.ev_class = v.oid
     JOIN pg_depend d ON d.classid = 2618 AND d.objid = r.oid AND d.refclassid = 1255
     JOIN pg_proc p ON p.oid = d.refobjid JOIN pg_namespace n ON n.oid = p.pronamespace
WHERE v.relkind = 'v' AND r.ev_type = '1' AND pg_has_role(p.proowner, 'USAGE');

CREATE VIEW view_table_usage AS
SELECT DISTINCT current_database()::sql_identifier, vn.nspname::sql_identifier, v.relname::sql_identifier,
       current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier
FROM pg_class v JOIN pg_namespace vn ON vn.oid = v.relnamespace JOIN pg_rewrite r ON r.ev_class = v.oid
     JOIN pg_depend d ON d.classid = 2618 AND d.objid = r.oid AND d.refclassid = 1259 AND d.refobjid <> v.oid
     JOIN pg_class c ON c.oid = d.refobjid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE v.relkind = 'v' AND r.ev_type = '1' AND c.relkind IN ('r', 'v', 'f', 'p') AND pg_has_role(c.relowner, 'USAGE');

CREATE VIEW views AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier,
       CASE WHEN pg_has_role(c.relowner, 'USAGE') THEN pg_get_viewdef(c.oid) END::character_data,
       CASE WHEN 'check_option=cascaded' = ANY (c.reloptions) THEN 'CASCADED'
            WHEN 'check_option=local' = ANY (c.reloptions) THEN 'LOCAL' ELSE 'NONE' END::character_data,
       CASE WHEN x.events & 20 = 20 THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE WHEN x.events & 8 = 8 THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE WHEN x.instead & 16 <> 0 THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE WHEN x.instead & 8 <> 0 THEN 'YES' ELSE 'NO' END::yes_or_no,
       CASE WHEN x.instead & 4 <> 0 THEN 'YES' ELSE 'NO' END::yes_or_no
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     CROSS JOIN LATERAL (SELECT pg_relation_is_updatable(c.oid, false),
                                (SELECT coalesce(bit_or(tgtype), 0::smallint) FROM pg_trigger
                                 WHERE tgrelid = c.oid AND tgtype & 65 = 65)) x(events, instead)
WHERE c.relkind = 'v'
      AND (pg_has_role(c.relowner, 'USAGE')
           OR has_table_privilege(c.oid, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')
           OR has_any_column_privilege(c.oid, 'SELECT, INSERT, UPDATE, REFERENCES'));

CREATE VIEW _pg_foreign_table_columns AS
SELECT n.nspname, c.relname, a.attname, a.attfdwoptions
FROM pg_foreign_table f JOIN pg_class c ON c.oid = f.ftrelid JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0
WHERE pg_has_role(c.relowner, 'USAGE') OR has_column_privilege(c.oid, a.attnum, 'SELECT, INSERT, UPDATE, REFERENCES');

CREATE VIEW column_options AS
SELECT current_database()::sql_identifier, c.nspname::sql_identifier, c.relname::sql_identifier,
       c.attname::sql_identifier, o.option_name::sql_identifier, o.option_value::character_data
FROM _pg_foreign_table_columns c CROSS JOIN LATERAL pg_options_to_table(c.attfdwoptions) o;

CREATE VIEW _pg_foreign_data_wrappers AS
SELECT w.oid, w.fdwowner, w.fdwoptions, current_database()::sql_identifier, w.fdwname::sql_identifier,
       o.rolname::sql_identifier, 'c'::character_data
FROM pg_foreign_data_wrapper w JOIN pg_authid o ON o.oid = w.fdwowner
WHERE pg_has_role(w.fdwowner, 'USAGE') OR has_foreign_data_wrapper_privilege(w.oid, 'USAGE');

CREATE VIEW foreign_data_wrapper_options AS
SELECT w.foreign_data_wrapper_catalog, w.foreign_data_wrapper_name, o.option_name::sql_identifier,
       o.option_value::character_data
FROM _pg_foreign_data_wrappers w CROSS JOIN LATERAL pg_options_to_table(w.fdwoptions) o;

CREATE VIEW foreign_data_wrappers AS
SELECT foreign_data_wrapper_catalog, foreign_data_wrapper_name, authorization_identifier, NULL::character_data,
       foreign_data_wrapper_language
FROM _pg_foreign_data_wrappers;

CREATE VIEW _pg_foreign_servers AS
SELECT s.oid, s.srvoptions, current_database()::sql_identifier, s.srvname::sql_identifier,
       current_database()::sql_identifier, w.fdwname::sql_identifier, s.srvtype::character_data,
       s.srvversion::character_data, o.rolname::sql_identifier
FROM pg_foreign_server s JOIN pg_foreign_data_wrapper w ON w.oid = s.srvfdw JOIN pg_authid o ON o.oid = s.srvowner
WHERE pg_has_role(s.srvowner, 'USAGE') OR has_server_privilege(s.oid, 'USAGE');

CREATE VIEW foreign_server_options AS
SELECT s.foreign_server_catalog, s.foreign_server_name, o.option_name::sql_identifier, o.option_value::character_data
FROM _pg_foreign_servers s CROSS JOIN LATERAL pg_options_to_table(s.srvoptions) o;

CREATE VIEW foreign_servers AS
SELECT foreign_server_catalog, foreign_server_name, foreign_data_wrapper_catalog, foreign_data_wrapper_name,
       foreign_server_type, foreign_server_version, authorization_identifier
FROM _pg_foreign_servers;

CREATE VIEW _pg_foreign_tables AS
SELECT current_database()::sql_identifier, n.nspname::sql_identifier, c.relname::sql_identifier, f.ftoptions,
       current_database()::sql_identifier, s.srvname::sql_identifier, o.rolname::sql_identifier
FROM pg_foreign_table f JOIN pg_class c ON c.oid = f.ftrelid JOIN pg_namespace n ON n.oid = c.relnamespace
     JOIN pg_foreign_server s ON s.oid = f.ftserver JOIN pg_authid o ON o.oid = c.relowner
WHERE pg_has_role(c.relowner, 'USAGE')
      OR has_table_privilege(c.oid, 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE, REFERENCES, TRIGGER')
      OR has_any_column_privilege(c.oid, 'SELECT, INSERT, UPDATE, REFERENCES');

CREATE VIEW foreign_table_options AS
SELECT f.foreign_table_catalog, f.foreign_table_schema, f.foreign_table_name, o.option_name::sql_identifier,
       o.option_value::character_data
FROM _pg_foreign_tables f CROSS JOIN LATERAL pg_options_to_table(f.ftoptions) o;

CREATE VIEW foreign_tables AS
SELECT foreign_table_catalog, foreign_table_schema, foreign_table_name, foreign_server_catalog, foreign_server_name
FROM _pg_foreign_tables;

CREATE VIEW _pg_user_mappings AS
SELECT m.oid, m.umoptions, m.umuser, coalesce(u.rolname, 'PUBLIC')::sql_identifier, s.foreign_server_catalog,
       s.foreign_server_name, s.authorization_identifier
FROM pg_user_mapping m JOIN _pg_foreign_servers s ON s.oid = m.umserver LEFT JOIN pg_authid u ON u.oid = m.umuser;

CREATE VIEW user_mapping_options AS
SELECT m.authorization_identifier, m.foreign_server_catalog, m.foreign_server_name, o.option_name::sql_identifier,
       CASE WHEN m.umuser <> 0 AND m.authorization_identifier = current_user
                 OR m.umuser = 0 AND pg_has_role(m.srvowner, 'USAGE')
                 OR (SELECT rolsuper FROM pg_authid WHERE rolname = current_user)
            THEN o.option_value END::character_data
FROM _pg_user_mappings m CROSS JOIN LATERAL pg_options_to_table(m.umoptions) o;

CREATE VIEW user_mappings AS
SELECT authorization_identifier, foreign_server_catalog, foreign_server_name FROM _pg_user_mappings;

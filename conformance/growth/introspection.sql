-- job: the tables, n = 500
create type mood as enum ('good', 'bad'); create table t0 (id int primary key);
select format($$create table t%1$s (id serial primary key, name varchar(20) not null unique, note text default '',
 amount numeric(9, 2) check (amount > 0), m mood, at timestamptz, parent int references t%2$s); create index on t%1$s
 (parent); comment on column t%1$s.name is 'shown'$$, i, i - 1) from generate_series(1, {n}) i \gexec
select format($$create view v%1$s as select id, name from t%1$s$$, i) from generate_series(1, {n}, 10) i \gexec
-- timed

-- job: catalogs: tables, one table
select table_name, table_type from information_schema.tables where table_schema = current_schema() and table_name =
 't7';

-- job: catalogs: tables, all
select table_name, table_type from information_schema.tables where table_schema = current_schema();

-- job: catalogs: columns, one table
select table_name, column_name, data_type, udt_name, is_nullable, column_default, character_maximum_length,
 numeric_precision from information_schema.columns where table_schema = 'public' and table_name = 't7';

-- job: catalogs: columns, all
select table_name, column_name, data_type, udt_name, is_nullable, column_default, character_maximum_length,
 numeric_precision from information_schema.columns where table_schema = 'public';

-- job: catalogs: columns with comments, one table
select c.*, col_description(format('%I', table_name)::regclass, ordinal_position) from information_schema.columns c
 where table_schema = 'public' and table_name = 't7';

-- job: catalogs: columns with comments, all
select c.*, col_description(format('%I', table_name)::regclass, ordinal_position) from information_schema.columns c
 where table_schema = 'public';

-- job: catalogs: columns of base tables, one table
select table_name, column_name from information_schema.columns join information_schema.tables using (table_schema,
 table_name) where table_type = 'BASE TABLE' and table_schema = 'public' and table_name = 't7';

-- job: catalogs: columns of base tables, all
select table_name, column_name from information_schema.columns join information_schema.tables using (table_schema,
 table_name) where table_type = 'BASE TABLE' and table_schema = 'public';

-- job: catalogs: attributes and columns, one table
select a.attname, s.data_type from pg_attribute a join pg_class c on c.oid = a.attrelid left join
 information_schema.columns s on s.column_name = a.attname and s.table_name = c.relname where s.table_schema =
 'public' and a.attnum > 0 and c.relname = 't7';

-- job: catalogs: attributes and columns, all
select a.attname, s.data_type from pg_attribute a join pg_class c on c.oid = a.attrelid left join
 information_schema.columns s on s.column_name = a.attname and s.table_name = c.relname where s.table_schema =
 'public' and a.attnum > 0;

-- job: catalogs: constraints, one table
select table_name, constraint_type from information_schema.table_constraints where table_schema = 'public' and
 table_name = 't7';

-- job: catalogs: constraints, all
select table_name, constraint_type from information_schema.table_constraints where table_schema = 'public';

-- job: catalogs: key columns, one table
select constraint_name, column_name, position_in_unique_constraint from information_schema.key_column_usage where
 table_schema = 'public' and table_name = 't7';

-- job: catalogs: key columns, all
select constraint_name, column_name, position_in_unique_constraint from information_schema.key_column_usage where
 table_schema = 'public';

-- job: catalogs: primary keys, one table
select k.column_name from information_schema.table_constraints c join information_schema.key_column_usage k using
 (constraint_schema, constraint_name) where constraint_type = 'PRIMARY KEY' and c.table_schema = 'public' and
 c.table_name = 't7';

-- job: catalogs: primary keys, all
select k.column_name from information_schema.table_constraints c join information_schema.key_column_usage k using
 (constraint_schema, constraint_name) where constraint_type = 'PRIMARY KEY' and c.table_schema = 'public';

-- job: catalogs: columns with their key
select c.column_name, c.data_type, k.constraint_type from information_schema.columns c left join (select table_schema,
 table_name, column_name, constraint_type from information_schema.table_constraints join
 information_schema.key_column_usage using (table_schema, table_name, constraint_name) where constraint_type =
 'PRIMARY KEY') k using (table_schema, table_name, column_name) where c.table_schema = 'public' and c.table_name =
 't7';

-- job: catalogs: foreign keys
select distinct constraint_name, k.column_name, u.table_name, u.column_name from information_schema.table_constraints
 c join information_schema.key_column_usage k using (constraint_name) join information_schema.constraint_column_usage
 u using (constraint_name) where constraint_type = 'FOREIGN KEY' and c.table_name = 't7' and c.table_catalog =
 current_database();

-- job: catalogs: referential actions
select k.column_name, r.delete_rule, r.unique_constraint_name from information_schema.referential_constraints r join
 information_schema.key_column_usage k using (constraint_schema, constraint_name) where k.table_schema = 'public' and
 k.table_name = 't7';

-- job: catalogs: checks
select check_clause from information_schema.check_constraints join information_schema.table_constraints using
 (constraint_schema, constraint_name) where table_name = 't7';

-- job: catalogs: table privileges, one table
select table_name, privilege_type from information_schema.table_privileges where table_schema = 'public' and
 table_name = 't7';

-- job: catalogs: table privileges, all
select table_name, privilege_type from information_schema.table_privileges where table_schema = 'public';

-- job: catalogs: column privileges, one table
select column_name, privilege_type from information_schema.column_privileges where table_schema = 'public' and
 table_name = 't7';

-- job: catalogs: column privileges, all
select column_name, privilege_type from information_schema.column_privileges where table_schema = 'public';

-- job: catalogs: views
select table_name, view_definition from information_schema.views where table_schema = 'public';

-- job: catalogs: sequences
select sequence_name, data_type from information_schema.sequences;

-- job: catalogs: routines
select routine_name, parameter_name from information_schema.routines r left join information_schema.parameters using
 (specific_name) where routine_schema = 'public';

-- job: catalogs: triggers
select trigger_name from information_schema.triggers where event_object_table = 't7';

-- job: catalogs: schemas
select schema_name from information_schema.schemata where schema_name !~ '^pg_';

-- job: catalogs: pg_tables, one table
select tablename, tableowner, hasindexes from pg_tables where schemaname = any (current_schemas(false)) and tablename
 = 't7';

-- job: catalogs: pg_tables, all
select tablename, tableowner, hasindexes from pg_tables where schemaname = any (current_schemas(false));

-- job: catalogs: pg_indexes, one table
select indexname, indexdef from pg_indexes where schemaname = 'public' and tablename = 't7';

-- job: catalogs: pg_indexes, all
select indexname, indexdef from pg_indexes where schemaname = 'public';

-- job: catalogs: visible relations, one table
select relname, relkind, obj_description(c.oid, 'pg_class') from pg_class c join pg_namespace n on n.oid =
 c.relnamespace where relkind in ('r', 'v', 'p') and pg_table_is_visible(c.oid) and n.nspname = 'public' and relname =
 't7';

-- job: catalogs: visible relations, all
select relname, relkind, obj_description(c.oid, 'pg_class') from pg_class c join pg_namespace n on n.oid =
 c.relnamespace where relkind in ('r', 'v', 'p') and pg_table_is_visible(c.oid) and n.nspname = 'public';

-- job: catalogs: relation by pattern
select nspname, relname from pg_class c join pg_namespace n on n.oid = c.relnamespace where relname ~ '^(t7)$' and
 pg_table_is_visible(c.oid);

-- job: catalogs: attributes, one table
select attname, format_type(atttypid, atttypmod), pg_get_expr(adbin, adrelid), attnotnull, description from pg_class c
 join pg_namespace n on n.oid = c.relnamespace join pg_attribute on attrelid = c.oid left join pg_attrdef on adrelid =
 attrelid and adnum = attnum left join pg_description on objoid = c.oid and objsubid = attnum where attnum > 0 and not
 attisdropped and relkind = 'r' and n.nspname = 'public' and relname = 't7';

-- job: catalogs: attributes, all
select attname, format_type(atttypid, atttypmod), pg_get_expr(adbin, adrelid), attnotnull, description from pg_class c
 join pg_namespace n on n.oid = c.relnamespace join pg_attribute on attrelid = c.oid left join pg_attrdef on adrelid =
 attrelid and adnum = attnum left join pg_description on objoid = c.oid and objsubid = attnum where attnum > 0 and not
 attisdropped and relkind = 'r' and n.nspname = 'public';

-- job: catalogs: attribute subqueries, one table
select attname, (select pg_get_expr(adbin, adrelid) from pg_attrdef where adrelid = attrelid and adnum = attnum),
 exists (select from pg_index where indrelid = attrelid and indisprimary and attnum = any (indkey)) from pg_class c
 join pg_namespace n on n.oid = c.relnamespace join pg_attribute on attrelid = c.oid where attnum > 0 and relkind =
 'r' and n.nspname = 'public' and relname = 't7';

-- job: catalogs: attribute subqueries, all
select attname, (select pg_get_expr(adbin, adrelid) from pg_attrdef where adrelid = attrelid and adnum = attnum),
 exists (select from pg_index where indrelid = attrelid and indisprimary and attnum = any (indkey)) from pg_class c
 join pg_namespace n on n.oid = c.relnamespace join pg_attribute on attrelid = c.oid where attnum > 0 and relkind =
 'r' and n.nspname = 'public';

-- job: catalogs: numbered attributes
select * from (select nspname, relname, attname, row_number() over (partition by attrelid order by attnum) from
 pg_class c join pg_namespace n on n.oid = c.relnamespace join pg_attribute on attrelid = c.oid where attnum > 0 and
 nspname like 'public' and relname like 't7') a where attname like '%';

-- job: catalogs: index columns, one table
select i.relname, indisunique, array_agg(attname order by attnum) from pg_class c join pg_namespace n on n.oid =
 c.relnamespace join pg_index on indrelid = c.oid join pg_class i on i.oid = indexrelid join pg_attribute on attrelid
 = c.oid and attnum = any (indkey) where n.nspname = 'public' and c.relname = 't7' group by 1, 2;

-- job: catalogs: index columns, all
select i.relname, indisunique, array_agg(attname order by attnum) from pg_class c join pg_namespace n on n.oid =
 c.relnamespace join pg_index on indrelid = c.oid join pg_class i on i.oid = indexrelid join pg_attribute on attrelid
 = c.oid and attnum = any (indkey) where n.nspname = 'public' group by 1, 2;

-- job: catalogs: unnested index keys, one table
select indexrelid::regclass, attname, place from pg_class c join pg_namespace n on n.oid = c.relnamespace join
 pg_index on indrelid = c.oid cross join unnest(indkey) with ordinality k(number, place) left join pg_attribute on
 attrelid = c.oid and attnum = number where n.nspname = 'public' and relname = 't7';

-- job: catalogs: unnested index keys, all
select indexrelid::regclass, attname, place from pg_class c join pg_namespace n on n.oid = c.relnamespace join
 pg_index on indrelid = c.oid cross join unnest(indkey) with ordinality k(number, place) left join pg_attribute on
 attrelid = c.oid and attnum = number where n.nspname = 'public';

-- job: catalogs: constraint texts, one table
select conname, pg_get_constraintdef(k.oid, true) from pg_class c join pg_namespace n on n.oid = c.relnamespace left
 join pg_constraint k on conrelid = c.oid where relkind = 'r' and n.nspname = 'public' and relname = 't7';

-- job: catalogs: constraint texts, all
select conname, pg_get_constraintdef(k.oid, true) from pg_class c join pg_namespace n on n.oid = c.relnamespace left
 join pg_constraint k on conrelid = c.oid where relkind = 'r' and n.nspname = 'public';

-- job: catalogs: referenced columns, one table
select conname, a.attname, r.relname, b.attname from pg_class c join pg_namespace n on n.oid = c.relnamespace join
 pg_constraint on conrelid = c.oid join pg_class r on r.oid = confrelid join pg_attribute a on a.attrelid = c.oid and
 a.attnum = conkey[1] join pg_attribute b on b.attrelid = r.oid and b.attnum = confkey[1] where contype = 'f' and
 n.nspname = 'public' and c.relname = 't7';

-- job: catalogs: referenced columns, all
select conname, a.attname, r.relname, b.attname from pg_class c join pg_namespace n on n.oid = c.relnamespace join
 pg_constraint on conrelid = c.oid join pg_class r on r.oid = confrelid join pg_attribute a on a.attrelid = c.oid and
 a.attnum = conkey[1] join pg_attribute b on b.attrelid = r.oid and b.attnum = confkey[1] where contype = 'f' and
 n.nspname = 'public';

-- job: catalogs: unnested constraints, one table
select conname, attname from (select conname, conrelid, unnest(conkey) as number from pg_constraint where contype in
 ('p', 'u')) k join pg_attribute on attrelid = conrelid and attnum = number, pg_class c join pg_namespace n on n.oid =
 c.relnamespace where c.oid = conrelid and n.nspname = 'public' and relname = 't7';

-- job: catalogs: unnested constraints, all
select conname, attname from (select conname, conrelid, unnest(conkey) as number from pg_constraint where contype in
 ('p', 'u')) k join pg_attribute on attrelid = conrelid and attnum = number, pg_class c join pg_namespace n on n.oid =
 c.relnamespace where c.oid = conrelid and n.nspname = 'public';

-- job: catalogs: owned sequences, one table
select s.relname, attname from pg_class c join pg_namespace n on n.oid = c.relnamespace join pg_depend on refobjid =
 c.oid and refclassid = 'pg_class'::regclass and classid = 'pg_class'::regclass join pg_class s on s.oid = objid and
 s.relkind = 'S' join pg_attribute on attrelid = c.oid and attnum = refobjsubid where n.nspname = 'public' and
 c.relname = 't7';

-- job: catalogs: owned sequences, all
select s.relname, attname from pg_class c join pg_namespace n on n.oid = c.relnamespace join pg_depend on refobjid =
 c.oid and refclassid = 'pg_class'::regclass and classid = 'pg_class'::regclass join pg_class s on s.oid = objid and
 s.relkind = 'S' join pg_attribute on attrelid = c.oid and attnum = refobjsubid where n.nspname = 'public';

-- job: catalogs: inheritance, one table
select relname, inhparent from pg_class c join pg_namespace n on n.oid = c.relnamespace left join pg_inherits on
 inhrelid = c.oid where relkind = 'r' and n.nspname = 'public' and relname = 't7';

-- job: catalogs: inheritance, all
select relname, inhparent from pg_class c join pg_namespace n on n.oid = c.relnamespace left join pg_inherits on
 inhrelid = c.oid where relkind = 'r' and n.nspname = 'public';

-- job: catalogs: referring tables
select conname, conrelid::regclass from pg_constraint where confrelid = 't7'::regclass;

-- job: catalogs: enums
select typname, array_agg(enumlabel order by enumsortorder) from pg_type t join pg_enum on enumtypid = t.oid group by
 1;

-- job: catalogs: types by name
select t.oid, typname, rngsubtype from pg_type t left join pg_range on rngtypid = t.oid where typname in ('int4',
 'text', 'bool', 'daterange');

-- job: catalogs: types of users
select typname from pg_type t join pg_namespace n on n.oid = typnamespace where (typrelid = 0 or (select relkind = 'c'
 from pg_class where oid = typrelid)) and not exists (select from pg_type e where e.oid = t.typelem and e.typarray =
 t.oid) and nspname = 'public';

-- job: catalogs: functions
select proname, pg_get_function_arguments(p.oid) from pg_proc p join pg_namespace n on n.oid = pronamespace where
 nspname not in ('pg_catalog', 'information_schema');

-- job: catalogs: dependent views
select distinct ev_class::regclass from pg_depend join pg_rewrite r on r.oid = objid where refobjid = 't1'::regclass;

-- job: catalogs: pg_sequences
select sequencename, increment_by from pg_sequences;

-- job: catalogs: tables by OR
select table_name, column_name from information_schema.columns where (table_schema = 'public' and table_name = 't3')
 or (table_schema = 'public' and table_name = 't7');

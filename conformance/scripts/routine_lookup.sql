-- An unqualified function name in COMMENT, ALTER, REVOKE and DROP never means a function in pg_temp.
create function pg_temp.twin(int) returns text language sql as $$ select 'temporary' $$;
create function twin(int) returns text language sql as $$ select 'lasting' $$;
select twin(1);
comment on function twin(int) is 'noted';
alter function twin(int) cost 7;
revoke execute on function twin(int) from public;
select prosrc, obj_description(oid, 'pg_proc'), procost, proacl from pg_proc where proname = 'twin' order by 1;
drop function twin(int);
select prosrc from pg_proc where proname = 'twin';
-- A superuser has every table privilege on a sequence, and boolean shows no modifier.
create sequence counter;
select has_table_privilege('counter', 'TRIGGER'), format_type('bool'::regtype, 3);
\set VERBOSITY terse
select format_type(name::regtype, 3) from unnest('{int2,int4,int8,float4,float8,bool[],text}'::text[]) name;
-- Nor does any other lookup of a function or an operator.
select to_regproc('twin'), to_regprocedure('twin(int)'), pg_function_is_visible(oid) from pg_proc where proname = 'twin';
drop function twin(int);
create operator pg_temp.=== (function = int4eq, leftarg = int, rightarg = int);
select to_regoper('==='), pg_operator_is_visible(oid) from pg_operator where oprname = '===';
drop operator === (int, int);
create function pg_temp.stamp() returns trigger language plpgsql as 'begin new.a = 1; return new; end';
create function stamp() returns trigger language plpgsql as 'begin new.a = 2; return new; end';
create table stamped (a int);
create trigger stamp before insert on stamped for each row execute function stamp();
insert into stamped values (0) returning a;
-- Privileges count when a prepared statement runs.
set role pg_monitor;
prepare look as table stamped;
execute look;
reset role;
execute look;
create function secret() returns int language plpgsql as 'begin return 1; end';
revoke execute on function secret from public;
set role pg_monitor;
prepare echo (int) as select $1;
execute echo (secret());
reset role;
-- Nobody has the obsolete privilege RULE.
select has_table_privilege('pg_class', 'RULE');

-- Which routine a call means, and what bodies may do.
\pset format unaligned
\pset tuples_only on
create function pick(a int = 1) returns int return 1;
create function pick(a text = '') returns int return 2;
select pick();
select pick(a => 1, a => 2);
create table docs (j jsonb, n smallint);
create function twice(docs) returns docs.n%type return $1.n * 2;
create extension hstore;
alter table docs add h hstore;
create function stamp() returns trigger language plpgsql as $$
begin new.h['k'] := 'v'; new.j['list'][1] := '7'; return new; end $$;
create trigger stamp before insert on docs for each row execute function stamp();
insert into docs values ('{"a": 1}', 4, 'x=>y'), (null, null, null);
select *, (docs).twice from docs;
create procedure halve(out half int, whole int) language sql as 'select whole / 2';
call halve(whole => 8, half => null);
drop procedure halve(int, int);
create function clear() returns bigint language sql as 'truncate docs; select count(*) from docs';
select clear();
do $$ begin raise sqlstate '40001'; exception when deadlock_detected or serialization_failure then raise notice 'again'; end $$;
create table parts (n int) partition by list (n);
create table rest partition of parts default;
insert into parts values (1), (2);
select p, n from (values (0), (100)) v (p), lateral (select * from parts tablesample bernoulli (p)) s order by 2;
select p from (values (0), (100)) v (p) where exists (select from rest tablesample system (p) where n < p + 2);
create type span as (low int, high int);
create domain ordered_span as span check ((value).low <= (value).high);
create function up_to(int) returns ordered_span language sql as 'select row(0, $1)';
select *, s from up_to(3) s;

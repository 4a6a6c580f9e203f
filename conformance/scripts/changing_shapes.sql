-- What is stored keeps its meaning when tables and types gain, lose or convert columns.
\pset format unaligned
create table l (spare int, k smallint, a text);
create table r (k int, b text);
insert into l values (0, 1, 'a');
insert into r values (1, 'b');
create function all_l() returns setof l language sql as 'table l';
create view listed as select j.p, j.q from (l cross join r) j (s, k1, p, k2, q);
create view merged as select j.k, j.b from (l join r using (k)) j;
create view twice as select * from (select k from l) one full join r using (k), (select 5 as k) other (five);
create view counted as select f.word, f.n from all_l() with ordinality f (s, k, word, n);
create view nested as select (o.pair).b from (select i as pair from (select k, b from r) i) o;
create function joined(wanted int) returns text begin atomic select t.z from l t (x, y, z) where t.y = wanted; end;
alter table l add q text default 'new', add b text default 'other';
alter table l drop spare;
alter table l rename to lefts;
create or replace function all_l() returns setof lefts language sql as 'table lefts';
select *, joined(1) from listed, merged, twice, counted, nested;
select pg_get_viewdef('listed', true);
\sf joined
create function doubled(n int) returns int return n * 2;
\sf doubled
-- Stored rows.
create type size as (width int, height int);
create table boxes (one size default row(1, 2) unique, many size[] default '{"(3,4)"}', check ((one).height > 0));
insert into boxes default values;
alter type size add attribute depth int;
select one, many, to_json(one), one = row(1, 2, null)::size from boxes;
insert into boxes values ('(1,2,)');
insert into boxes values ('(5,6,7)');
alter type size drop attribute height;
alter type size drop attribute width;
table boxes;
-- Each USING sees the old row.
create table swapped (a int, b int, c int);
insert into swapped values (1, 2, 3);
alter table swapped alter a type bigint using b, alter b type text using a + c, drop c;
alter table swapped add late varchar(5) default 'kept';
alter table swapped alter late type varchar(9);
alter table swapped alter late type text;
table swapped;
create domain short as text check (length(value) < 3);
alter table swapped alter late type short;
create table parts (k int, n int, primary key (k, n)) partition by list (k);
create table part partition of parts default;
create index on parts (n);
create table refers (k int, n int, foreign key (k, n) references parts);
insert into parts values (1, 1);
alter table parts alter n type bigint;
insert into parts values (1, 1);
insert into refers values (1, 1), (1, 2);
reindex index parts_n_idx;
reindex table concurrently parts;
\d part
-- A transition table has no dropped columns.
create function tell() returns trigger language plpgsql as $$
  begin raise notice '%', (select string_agg(added::text, ' ') from added); return null; end $$;
create trigger tell after insert on swapped referencing new table as added execute function tell();
insert into swapped values (7, 'b');

-- Rows are compared field by field, also where a star stands for the fields.
select row(v.*) = row(v.*), row(v.*) < row(2, 0) from (values (1, null::int)) v;
-- A generated column is updated along with its source. The partition has its columns in another order.
create table sums (k int, n int, other int, twice int generated always as (n * 2) stored) partition by list (k);
create table sum (twice int generated always as (n * 2) stored, other int, n int, k int);
alter table sums attach partition sum default;
create unique index on sums (k) where k > 0;
create function fired() returns trigger language plpgsql as $$ begin raise notice '%', new.twice; return null; end $$;
create trigger fired after update of twice on sum for each row execute function fired();
insert into sums values (5, 1, 0);
update sum set other = 1;
update sum set n = 2;
drop trigger fired on sum;
insert into sums values (5, 1, 0) on conflict (k) where k >= 3 do update set other = 9 where sums::text = '(5,2,1,4)' returning *;
insert into sums values (5, 1, 0) on conflict (k) where k >= 0 do nothing;

create table tagged (tags varchar(9)[] default array[]::varchar[], cut varchar[] default array['long'::varchar]::varchar(2)[]);
insert into tagged default values returning *;
select pg_get_expr(adbin, adrelid) from pg_attrdef where adrelid = 'tagged'::regclass and adnum = 1;

create view hen as select 1.5 as n;
create view egg as select n from hen union select 0;
create or replace view hen as table egg;
select pg_get_viewdef('egg');
table egg;

-- Rewrites that move an expression must not show it other rows, nor change how often it is computed.
\pset format unaligned
\pset tuples_only
-- A cast in a join's condition meets only the rows that a subquery with DISTINCT delivers.
create table question (id int primary key, is_numeric boolean);
insert into question values (1, true), (2, false);
create table answer (form int, question int, given text);
insert into answer select i, 1, i % 7 from generate_series(1, 3000) i;
insert into answer select i, 2, 'maybe' from generate_series(1, 3000) i;
create index on answer (form);
create table expected (form int primary key, number int);
insert into expected values (3, 3), (4, 1);
analyze;
select e.form from expected e
join (select distinct form, given from answer a join question q on q.id = a.question where q.is_numeric) n
  on n.form = e.form and n.given::int = e.number;
-- The cast may also be a column of the subquery, or of a view inside it.
create view numbers as select form, given::int as number from answer a join question q on q.id = a.question where q.is_numeric;
select form from expected join (select distinct form, given::int as number from answer a join question q on q.id = a.question where q.is_numeric) n using (form, number);
select form from expected join (select distinct * from numbers) n using (form, number);
select form from expected join (select * from numbers union select 0, 0) n using (form, number);
select form from expected join (select * from numbers union all select 0, 0) n using (form, number);
select form, place from expected join (select *, rank() over (partition by form, number) place from numbers) n using (form, number);
-- DISTINCT ON keeps the latest row of each citext key, also if the subquery is joined to a text column.
create extension citext;
create table consent (email citext, given_on date, agrees boolean);
insert into consent select 'user' || i || '@example.org', '2024-01-01', true from generate_series(1, 3000) i;
insert into consent values ('ann@example.org', '2024-01-01', true), ('Ann@example.org', '2024-06-01', false);
create index on consent ((email::text));
create table recipient (email text primary key);
insert into recipient values ('ann@example.org'), ('user7@example.org');
analyze;
select r.email, latest.given_on, latest.agrees
from recipient r
join (select distinct on (email) * from consent order by email, given_on desc) latest on latest.email = r.email
order by 1;
select r.email, c.n from recipient r join (select email, count(*) over (partition by email) n from consent) c on c.email = r.email order by 1;
-- The same through a subquery in between, and for numbers that are equal and written differently.
create table price (amount numeric, since int);
insert into price select i, 1 from generate_series(2, 3000) i;
insert into price values (1.0, 1), (1.00, 2);
create index on price ((amount::text));
create index on price (amount);
create table label (shown text primary key, amount numeric);
insert into label values ('1.0', 1), ('7', 7);
analyze price, label;
create view latest as select distinct on (amount) * from price order by amount, since desc;
select shown, since from label join latest on latest.amount::text = shown order by 1;
select shown, since from label join (select amount::text shown, since from latest union all select '', 0) l using (shown) order by 1;
select shown, n from label join (select amount, count(*) over (partition by amount) n from price) p on p.amount::text = shown order by 1;
select shown, since from label join latest using (amount) order by 1;
-- An EXISTS that is asked for one row computes nothing for the rows of others.
create table reading (form int, taken jsonb);
insert into reading select i % 4, case i % 4 when 3 then '1' else '"none"' end::jsonb from generate_series(1, 100) i;
analyze reading;
select exists (select from reading r where r.form = e.form and taken::int > 0) from expected e where form = 3;
-- A key of ROLLUP is NULL in the total, also when it is passed through a SQL function that returns its argument.
create table sale (amount int);
insert into sale values (1), (2), (30);
create function band(amount int) returns text language sql immutable as $$ select case when amount < 10 then 'low' else 'high' end $$;
create function shown(label text) returns text language sql immutable as 'select label';
select shown(band(amount)), sum(amount) from sale group by rollup (band(amount)) order by 2;
select shown(shown(band(amount))), sum(amount) from sale group by cube (band(amount)) having shown(band(amount)) is null;
-- A default that calls a volatile operator inside ANY is computed for each existing row.
create function flip(int, int) returns boolean language plpgsql volatile as 'begin return random() < 0.5; end';
create operator ### (leftarg = int, rightarg = int, function = flip);
create table ticket as select g as id from generate_series(1, 1000) g;
alter table ticket add column drawn boolean default (1 ### any (array[1]));
select count(distinct drawn) from ticket;
-- A join's condition is computed neither for a constant of a branch that has no partner, nor for an outer row that has none.
create table item (id int primary key, qty int, code text collate "C" unique);
insert into item select g, 1 + g % 5, g from generate_series(1, 3000) g;
create index on item (id, qty);
create table wish (id int, most text);
insert into wish values (5, '5'), (6, 'six');
analyze item, wish;
select s.* from wish w join (select id, qty from item union all select -id, 0 from item) s on s.id = w.id and 100 / s.qty > w.id order by 1;
select s.* from wish w join (select distinct id, qty from item where md5(code) <> md5('6')) s on s.id = w.id and s.qty < w.most::int;
select count(*) from wish w join (select id, 1 c from item where id <> 6 union all select id, 2 from item where id <> 6) s on s.id = w.id and s.c < w.most::int;
-- A function does not bound an index by having a built-in's name.
create function public.starts_with(text, text) returns bool language internal immutable strict as 'textne';
set enable_seqscan = off;
select count(*) from item where public.starts_with(code, 'z');

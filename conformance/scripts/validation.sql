-- New constraints and rebuilt indexes hold for the rows that are there.
\set VERBOSITY terse
\pset tuples_only on
\pset format unaligned

-- A constraint does not prove itself.
set constraint_exclusion = on;
create table amount (n int);
insert into amount values (null), (-1);
alter table amount add check (n > 0);
alter table amount add primary key (n);
create table parted (n int) partition by list (n);
alter table parted attach partition amount for values in (1);
create table parted_rest partition of parted default;
insert into parted values (7);
create table parted_seven partition of parted for values in (7);
reset constraint_exclusion;

-- A row of NULLs is a value.
create type pair as (a int, b int);
create domain some_pair as pair;
create table pairs (p pair, q some_pair);
insert into pairs values ((null, null), (null, null));
alter table pairs alter p set not null;
alter domain some_pair set not null;

-- A domain's check sees whole values.
create domain code as char(3);
create domain flags as bit(3);
create table coded (c code, f flags);
insert into coded values ('abc', '101');
alter domain code add check (value <> 'abc');
alter domain code add check (length(value) = 3);
alter domain flags add check (value <> '101');

-- REINDEX completes a failed concurrent build. VACUUM FULL leaves it alone.
create table twice (n int);
insert into twice values (1), (1);
create unique index concurrently once on twice (n);
vacuum full twice;
reindex index once;
select indisvalid, indisready from pg_index where indexrelid = 'once'::regclass;
delete from twice where ctid = (select max(ctid) from twice);
reindex table twice;
select indisvalid, indisready from pg_index where indexrelid = 'once'::regclass;
insert into twice values (1);

-- Back references ignore case if the expression does.
select 'aA' ~* '(a)\1', 'aA' ~ '(\w)\1', 'éÉ' ~ '(?i)(.)\1', regexp_replace('The the end', '\m(\w+) \1', '\1', 'i');

-- COPY counts the rows that it hands to a view's trigger.
create view sink as select 1 as n;
create function swallow() returns trigger language plpgsql as $$ begin return null; end $$;
create trigger swallow instead of insert on sink for each row execute function swallow();
copy sink from stdin;
1
\.
\echo :ROW_COUNT

-- A sign at the end stands behind the digits that V adds.
select to_char(-12, '99V9PR');

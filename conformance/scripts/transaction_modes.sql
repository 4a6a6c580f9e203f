-- READ ONLY set after a savepoint forbids writes, lasts until that savepoint ends, and cannot be undone inside one.
create table notes (n int);
begin;
savepoint a;
set transaction read only;
release a;
insert into notes values (1);
commit;
begin read only;
savepoint a;
set transaction read write;
insert into notes values (2);
commit;
table notes;
\set VERBOSITY terse
-- Nor after a query, by any way.
begin read only; select 1; set transaction read write; rollback;
begin read only; select 1; set transaction_read_only = off; rollback;
begin read only; select set_config('transaction_read_only', 'off', true); rollback;
begin read only; select 1; begin read write; rollback;
begin read only; do $$ begin set transaction read write; insert into notes values (3); end $$; commit;
create function writes() returns void language sql set transaction_read_only = off as 'insert into notes values (4)';
begin read only; select writes(); commit;
-- SHOW, SET and LOCK are no queries.
begin read only; show transaction_read_only; set local role postgres; set local time zone interval '1' hour; lock notes;
set transaction read write, isolation level serializable; insert into notes values (5); commit;
-- The statements of one message are a transaction with modes, and so is a routine's.
set transaction read only \; insert into notes values (6);
set transaction_read_only = on \; insert into notes values (7);
set transaction isolation level serializable \; show transaction_isolation;
do $$ begin set transaction read only; insert into notes values (8); end $$;
do $$ begin perform from notes; set transaction isolation level repeatable read; end $$;
set transaction read only;
insert into notes values (9);
do $$ begin begin set transaction read only; exception when others then end; insert into notes values (10); end $$;
-- AND CHAIN passes them on.
begin; set local transaction_read_only = on; commit and chain; insert into notes values (11); commit;
begin; set transaction_read_only = on; rollback and chain; insert into notes values (12); commit;
do $$ begin set local transaction_read_only = on; commit and chain; insert into notes values (13); end $$;
-- What may and may not be done.
create temp table scratch (n int);
create sequence counter;
create view every_note as table notes;
create temp view temporary_view as table notes;
create function adds() returns int language sql as 'insert into notes values (14) returning n';
create materialized view frozen as table notes;
create temp table ruled (n int);
create rule also as on insert to ruled do also insert into notes values (15);
\set ON_ERROR_ROLLBACK on
\set VERBOSITY sqlstate
begin read only;
copy scratch from stdin;
1
\.
update scratch set n = 2 returning n;
explain (costs off) insert into notes values (16);
explain analyze insert into notes values (16);
with added as (insert into notes values (17)) select 1;
with added as (insert into notes values (18)) insert into scratch values (1);
copy (insert into notes values (19) returning n) to stdout;
insert into temporary_view values (20);
insert into ruled values (21);
select adds();
select * from (select * from notes for update) locked;
select (select n from notes limit 1 for share);
select * from every_note for update;
declare c cursor for select * from notes for update;
merge into notes using scratch on false when not matched then insert values (22);
select nextval('counter');
select 1 into made;
refresh materialized view frozen;
truncate notes;
do $$ begin execute 'drop table notes'; end $$;
commit;
table notes;
set default_transaction_read_only = on \; insert into notes values (23);
set default_transaction_read_only = off \; insert into notes values (24);
reset all;
\set ON_ERROR_ROLLBACK off
-- A view is locked like a table.
begin; select from every_note; select mode from pg_locks where relation = 'every_note'::regclass; commit;
begin isolation level repeatable read; reset transaction isolation level; show transaction_isolation; commit;
do $$ begin set transaction isolation level repeatable read; end $$;
set role pg_monitor; set local role none; select current_user;
-- A BEGIN whose modes are refused opens no block, and its transaction is rolled back.
RESET SESSION AUTHORIZATION;
RESET ROLE;
CREATE TABLE refused_begin (i int);
INSERT INTO refused_begin VALUES (1) \; BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT count(*) FROM refused_begin;
SET default_transaction_read_only = on;
SELECT 1 \; START TRANSACTION READ WRITE;
RESET default_transaction_read_only;
-- Within a block, it fails that block.
BEGIN;
SELECT 1;
BEGIN ISOLATION LEVEL SERIALIZABLE;
SELECT 1;
ROLLBACK;

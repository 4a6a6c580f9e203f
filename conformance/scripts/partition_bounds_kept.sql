-- A new bound is checked against the partitions that exist, whatever earlier commands and transactions have done.
create table r (k int) partition by range (k);
create table r1 partition of r for values from (0) to (10);
create table r2 partition of r for values from (10) to (20);
create table r3 partition of r for values from (30) to (40);
create table x partition of r for values from (19) to (21);
create table x partition of r for values from (20) to (31);
create table x partition of r for values from (minvalue) to (maxvalue);
create table x partition of r for values from (35) to (25);
-- A rollback brings a bound back, or frees it.
begin;
drop table r2;
create table x partition of r for values from (12) to (14);
rollback;
create table x partition of r for values from (16) to (18);
begin;
create table r4 partition of r for values from (40) to (50);
savepoint s;
drop table r4;
create table r5 partition of r for values from (45) to (60);
rollback to s;
commit;
create table x partition of r for values from (41) to (42);
create table r5 partition of r for values from (50) to (60);
-- A table returns with another bound.
alter table r detach partition r1;
alter table r attach partition r1 for values from (100) to (110);
create table r0 partition of r for values from (0) to (10);
create table x partition of r for values from (105) to (106);
drop table r2, r3;
create table r23 partition of r for values from (15) to (35);
create table r2 partition of r for values from (10) to (15);
\c
create table x partition of r for values from (34) to (36);
-- The default partition's rows are checked against the new bound, also where its columns are in another order.
create table l (k text, v int) partition by list (k);
create table l1 partition of l for values in ('b', 'd');
create table rest (v int, k text) partition by range (v);
create table rest1 partition of rest default;
alter table l attach partition rest default;
insert into l values ('z', 1), (null, 2);
create table l2 partition of l for values in ('a', 'c');
create table x partition of l for values in ('e', 'c');
create table x partition of l for values in ('y', 'z');
create table x partition of l for values in (null);
create table x partition of l default;
delete from l where k is null;
create table l3 partition of l for values in (null, 'e');
create table x partition of l for values in ('f', null);
drop table l3;
create table l3 partition of l for values in ('f', null);
create table l4 partition of l for values in ('e');
-- Each modulus that is in use divides the next.
create table h (k int) partition by hash (k);
create table h1 partition of h for values with (modulus 4, remainder 0);
create table h2 partition of h for values with (modulus 4, remainder 1);
create table h3 partition of h for values with (modulus 8, remainder 2);
create table h4 partition of h for values with (modulus 8, remainder 7);
create table x partition of h for values with (modulus 4, remainder 3);
create table h5 partition of h for values with (modulus 16, remainder 6);
create table x partition of h for values with (modulus 16, remainder 5);
drop table h3, h4, h5;
create table h3 partition of h for values with (modulus 12, remainder 2);
drop table h1, h3;
create table x partition of h for values with (modulus 6, remainder 2);
drop table h2;
create table h6 partition of h for values with (modulus 6, remainder 2);
select inhparent::regclass, relname, pg_get_expr(relpartbound, oid) from pg_inherits join pg_class on oid = inhrelid
order by inhparent::regclass::text, 2;
drop table r, l, h;

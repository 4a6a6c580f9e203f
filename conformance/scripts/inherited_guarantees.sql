-- A primary key makes its columns NOT NULL in children.
create table parent (a int, b int);
create table child () inherits (parent);
create table grandchild () inherits (child);
insert into grandchild values (null, 1);
alter table parent add primary key (a);
delete from parent;
alter table parent add primary key (a);
insert into grandchild values (null, 1);
alter table parent drop constraint parent_pkey;
alter table only parent add primary key (b);
insert into child values (1, null);
delete from parent;
alter table parent drop constraint parent_pkey;
alter table parent add c int primary key;
insert into child values (1, 1, null);
alter table parent drop c, add d int;
create unique index by_d on parent (d);
alter table parent add primary key using index by_d;
insert into child values (1, 1, null);
-- A partition has its parent's NOT NULL.
create table whole (a int not null, b int, c int not null) partition by range (a);
create table low partition of whole for values from (0) to (10);
create table middle partition of whole for values from (10) to (20) partition by list (b);
create table leaf partition of middle for values in (1);
create table high partition of whole (check (a >= 22 and a < 25)) for values from (20) to (30);
alter table low alter c drop not null;
alter table only whole alter b set not null;
alter table only whole add primary key (a, b);
alter table whole alter c drop not null;
-- DETACH CONCURRENTLY keeps the bound, unless a constraint implies it or it is a hash.
alter table whole detach partition low concurrently;
insert into low values (10);
alter table whole detach partition middle concurrently;
alter table middle detach partition leaf concurrently;
alter table whole detach partition high concurrently;
create table hashed (a int) partition by hash (a);
create table bucket partition of hashed for values with (modulus 2, remainder 0);
alter table hashed detach partition bucket concurrently;
select conrelid::regclass, conname, convalidated, pg_get_constraintdef(oid) from pg_constraint
where contype = 'c' and connamespace = 'public'::regnamespace order by 1, 2;

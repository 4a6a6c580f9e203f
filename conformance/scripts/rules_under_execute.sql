-- Each SELECT among the actions of rules returns its rows under EXECUTE too.
\set QUIET off
\pset format unaligned
create table stock (id int);
create rule shown as on insert to stock do also select new.id as added;
create rule total as on insert to stock do also select count(*) from stock;
create rule refused as on delete to stock do instead select 'kept' as answer;
prepare add(int) as insert into stock values ($1);
prepare add_returning(int) as insert into stock values ($1) returning id + 1;
prepare remove as delete from stock;
execute add(1);
execute add_returning(2);
execute remove;
table stock;

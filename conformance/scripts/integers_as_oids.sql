-- Integers that stand for object identifiers, in kept plans and as parameters.
create table o (id oid primary key, k int, s smallint);
insert into o values (5, 1, 23), (6, -2, 25);
select k from o where id = 5 and id = 5;
select k from o where id = 6 and id = 6;
select k from o where id = 5 and id = 6;
select k from o order by k::oid;
select s::regtype, s::oid, array[s]::oid[] from o order by 2;
prepare joined(int) as select a.k from o a join o b on a.id = b.id where b.id = $1;
execute joined(5);
prepare small(smallint) as select $1::regclass, (select relname from pg_class where oid = $1);
execute small(1259);
create domain number as int;
select (k + 4)::number::oid = id, id::number + 1 from o order by id;
-- Parameters of type void are no arguments.
prepare called(void) as select abs(-5, $1);
execute called('');
-- The one-byte type of the catalogs becomes a padded one.
SELECT relkind::bpchar, relkind::char(3) || '|', octet_length(relkind::char(3)) FROM pg_class WHERE oid = 1259;
-- Sorted by the other side of a join, as an oid.
CREATE TABLE both_kinds AS SELECT n, n::oid AS o FROM generate_series(-1, 1) n;
SET enable_hashjoin = off;
SELECT a.n, rank() OVER (ORDER BY b.o) FROM both_kinds a JOIN both_kinds b ON a.n = b.o;

-- Functions that have waited for a change of a table's columns pass its rows on with each value in its own field.
create table article (id int, a int, b int, c int, price int);
insert into article values (1, 0, 0, 0, 50);
create function one() returns article language plpgsql as 'declare r article; begin select * into r from article; return r; end';
create function looped() returns text language plpgsql as 'declare r article; begin for r in select * from article loop return r::text || r.price; end loop; end';
create function untyped() returns article language plpgsql as 'declare r record; begin select * into r from article; return r; end';
select one(), looped(), untyped();
\! psql -Xq -c "alter table article drop a; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(1);
select (one()).price;
\! psql -Xq -c "alter table article drop b, add note text default 'n'; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(2);
select looped();
\! psql -Xq -c "alter table article drop c; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(3);
select (untyped()).price;
\! psql -Xq -c "alter table article add extra int default 9; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(4);
select to_json(r), r from (select one() as r offset 0) s;
create function in_sql() returns article language sql as 'select * from article';
select in_sql();
\! psql -Xq -c "alter table article drop id; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(5);
select (in_sql()).price;

-- ALTER TYPE may wait for a writer of a table that stores the type. Then that writer's calls do not wait for it.
\pset format unaligned
create type address as (city text);
create table customer (homes address[]);
create function city_of(a address) returns text language plpgsql as 'begin return a.city; end';
begin;
insert into customer values ('{(Oslo)}');
\! psql -Xq -c "alter type address add attribute zip text" -c "select tick()" >/dev/null 2>&1 &
call await(1, 1);
select city_of(homes[1]) from customer;
commit;
call await(1);
table customer;

-- Who has waited for REFRESH MATERIALIZED VIEW sees the view's rows.
create materialized view price as select i as id, i * 10 as cents from generate_series(1, 3) i;
create function price_of(int) returns int stable language sql as 'select cents from price where id = $1';
\! psql -Xq -c "refresh materialized view price; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(1);
select price_of(2);
\! psql -Xq -c "refresh materialized view price; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(2);
begin isolation level repeatable read;
select count(*) from price;
commit;

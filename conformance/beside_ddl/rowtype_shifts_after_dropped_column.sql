-- A function that has waited for DROP COLUMN gets each column in its own field.
create table article (id int, unused int, price int, stock int);
insert into article values (1, 0, 50, 3);
create function price_of(wanted int) returns int language plpgsql as $$
declare r article%rowtype;
begin
  select * into r from article where id = wanted;
  return r.price;
end $$;
select price_of(1);
\! psql -Xq -c "alter table article drop unused; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(1);
select price_of(1);

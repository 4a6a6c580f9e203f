-- A column that is replaced while a function runs is not read as NULL.
\set VERBOSITY sqlstate
create table customer (id int, email text);
insert into customer values (1, 'a');
create function late() returns customer language plpgsql as $$
begin perform tick(); call await(2); return (select c from customer c); end $$;
\! psql -Xq -c "call await(1)" -c "alter table customer drop email, add email text default 'b'" -c "select tick()" >/dev/null 2>&1 &
select email from late();

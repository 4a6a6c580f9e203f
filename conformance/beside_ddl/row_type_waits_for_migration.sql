-- Whatever uses a table's row type waits for a migration, and reads the column that has replaced another.
\pset format unaligned
create table customer (id int, email text);
insert into customer values (1, 'a');
create table mailing (email text);
create function one() returns customer language plpgsql as 'declare r customer; begin select * into r from customer; return r; end';
create function many() returns customer[] language plpgsql as 'begin return array(select c from customer c); end';
create function pair(out n int, out c customer) language plpgsql as 'begin c := one(); end';
create function email_of(c customer) returns text language plpgsql as 'begin perform from customer; return c.email; end';
create procedure mail(c customer) language plpgsql as 'begin insert into mailing values (email_of(c)); end';
create procedure migrate(new_name text default 'email') language plpgsql as $$
begin
  alter table customer add cleaned text;
  update customer set cleaned = email || '+';
  alter table customer drop email;
  execute format('alter table customer rename cleaned to %I', new_name);
  perform tick();
  call await(null, 1);
end $$;
-- PostgreSQL waits only in a session that has not used the type yet.
\! psql -Xq -c "call migrate()" >/dev/null 2>&1 &
call await(1);
\connect
insert into mailing select email from one();
\! psql -Xq -c "call migrate()" >/dev/null 2>&1 &
call await(2);
\connect
select (one()).email;
\! psql -Xq -c "call migrate()" >/dev/null 2>&1 &
call await(3);
\connect
select (many())[1].email;
\! psql -Xq -c "call migrate()" >/dev/null 2>&1 &
call await(4);
\connect
select ((pair()).c).email;
\! psql -Xq -c "call migrate()" >/dev/null 2>&1 &
call await(5);
\connect
select email_of((2, 'argument'));
\! psql -Xq -c "call migrate()" >/dev/null 2>&1 &
call await(6);
\connect
call mail((2, 'procedure'));
\! psql -Xq -c "call migrate()" >/dev/null 2>&1 &
call await(7);
\connect
do $$ declare c customer; begin c.email := 'variable'; perform from customer; raise notice '%', c.email; end $$;
\! psql -Xq -c "call migrate()" >/dev/null 2>&1 &
call await(8);
\connect
do $$ begin raise notice '%', (one()).email; end $$;
\! psql -Xq -c "call migrate()" >/dev/null 2>&1 &
call await(9);
\connect
create view emails as select email from one();
table emails;
drop view emails;
\! psql -Xq -c "call migrate('address')" >/dev/null 2>&1 &
call await(10);
\connect
select address from one();
table mailing;
-- It keeps no lock.
create function blank() returns customer language plpgsql as 'begin return null; end';
begin;
select id from blank();
select count(*) from pg_locks where relation = 'customer'::regclass and pid = pg_backend_pid();
commit;

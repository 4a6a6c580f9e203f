-- A statement that has waited for a sequence goes by what it is now.
create table ticket (id serial);
select nextval('ticket_id_seq');
\! psql -Xq -c "alter sequence ticket_id_seq restart 100 increment 10; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(1);
select nextval('ticket_id_seq') from generate_series(1, 3);
\! psql -Xq -c "truncate ticket restart identity; select tick(); call await(null, 1)" >/dev/null 2>&1 &
call await(2);
select nextval('ticket_id_seq') from generate_series(1, 2);
select nextval('ticket_id_seq');

-- An UPDATE that has waited can return a label that was added meanwhile.
create type state as enum ('new');
create table job (id int, state state, tries int);
insert into job values (1, 'new', 0);
\! psql -Xq -c "begin; update job set tries = 1; select tick(); call await(null, 1)" -c "\! psql -Xc \"alter type state add value 'done'\"" -c "update job set state = 'done'; commit" >/dev/null 2>&1 &
call await(1);
\set VERBOSITY sqlstate
update job set tries = tries + 1 returning *;

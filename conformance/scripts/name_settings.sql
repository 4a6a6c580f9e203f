-- Settings whose values are names.
\pset format unaligned
\pset tuples_only on
set application_name = 'a-worker-whose-name-has-the-cluster-the-namespace-and-the-pod-0123456789';
show application_name;
select set_config('application_name', repeat('n', 64), false);
create function app() returns text language sql return current_setting('application_name');
alter function app set application_name = 'a-function-whose-name-has-the-cluster-the-namespace-and-the-pod-0123456789';
select app();
\connect -reuse-previous=on application_name=a-worker-whose-name-has-the-cluster-the-namespace-and-the-pod-0123456789
select application_name from pg_stat_activity where pid = pg_backend_pid();
-- A text search configuration is kept with its schema, so that a later search path does not change what it means.
set default_text_search_config = 'SIMPLE';
show default_text_search_config;
create schema "Words";
create text search configuration "Words".plain (copy = simple);
set search_path = "Words";
select set_config('default_text_search_config', 'plain', false);
reset search_path;
select to_tsvector('Running foxes');
reset default_text_search_config;
create function config() returns text language sql set default_text_search_config = german return current_setting('default_text_search_config');
select config(), proconfig from pg_proc where proname = 'config';
alter database :DBNAME set default_text_search_config = french;
\connect -reuse-previous=on application_name=short
show default_text_search_config;
set default_text_search_config = simple; reset default_text_search_config; show default_text_search_config;
-- SET takes no snapshot.
begin; set default_text_search_config = simple; set transaction isolation level serializable; commit;

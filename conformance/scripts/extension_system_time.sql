create extension tsm_system_time;
create table reading as select generate_series(1, 1000) as n;
select count(*) from reading tablesample system_time (100000);
select count(*) from reading tablesample system_time (0);
select count(*) from reading tablesample system_time (-1);
select count(*) from reading tablesample system_time (null);
select count(*) from reading tablesample system_time (1) repeatable (0);
select ms, (select count(*) from reading tablesample system_time (ms)) from (values (0), (100000)) v (ms);
create view sampled as select n from reading tablesample system_time (100000);
\sv sampled
select count(*) from sampled;
drop extension tsm_system_time;

-- job: connecting
\connect

-- job: a short query
create table t (a int primary key, b int); insert into t select i, i from generate_series(0, 99) i;
-- timed
select b as b{run} from t where a = 7;

-- job: an update
update t set b = 0 where a = {run};

-- job: a caught exception
do $$ begin insert into t values (1, 1); exception when unique_violation then null; end $$;

-- job: a setting
set work_mem = '1{run}MB'; reset work_mem;

-- job: a temporary table
create temporary table temporary{run} (a int) on commit drop;

-- job: CREATE TABLE
create table t{run} (a int primary key, b text);

-- job: ALTER TABLE
alter table t{run} add c int;

-- job: GRANT
grant select on t{run} to public;

-- job: DROP TABLE
drop table t{run};

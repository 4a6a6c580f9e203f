-- job: others: tables, n = 500
select format('create table o%s (a int primary key)', i) from generate_series(1, {n}) i \gexec
-- clean up

-- job: others: partitions, n = 200
create table o (a int) partition by list (a);
select format('create table o%1$s partition of o for values in (%1$s)', i) from generate_series(1, {n}) i \gexec
-- clean up

-- job: others: schemas, n = 500
select format('create schema o%s', i) from generate_series(1, {n}) i \gexec
-- clean up

-- job: others: roles, n = 500
select format('create role redoubt_growth_%s in role pg_monitor', i) from generate_series(1, {n}) i \gexec
-- clean up
select format('drop role redoubt_growth_%s', i) from generate_series(1, {n}) i \gexec

-- job: others: databases, n = 5
select format('create database redoubt_growth_%s', i) from generate_series(1, {n}) i \gexec
-- clean up
select format('drop database redoubt_growth_%s', i) from generate_series(1, {n}) i \gexec

-- job: others: sessions, n = 25
select '\open' from generate_series(1, {n}) \gexec
-- clean up

-- job: others: prepared statements, n = 1000
create table o (a int primary key);
select format('prepare o%1$s as select %1$s from o; execute o%1$s', i) from generate_series(1, {n}) i \gexec
-- clean up

-- job: others: subtransactions, n = 1000
create table o (a int);
begin;
select format('savepoint o; insert into o values (%s)', i) from generate_series(1, {n}) i \gexec
-- clean up
rollback;

-- SET (a, b) = (SELECT ...) runs its subquery once for each row.
create sequence s;
create table t (id int primary key, a bigint, b numeric, c text, d int[]);
insert into t (id) values (1), (2), (3);
update t set (a, b) = (select nextval('s'), currval('s') + id) returning *;
update t set (c, a) = (select nextval('s'), 0) returning *;
update t set (d[2], a) = (select n, n + id from nextval('s') n), (c, b) = (select n, n + id from nextval('s') n)
  where id = 1 returning a - d[2] as first, b - c::int as second, d[2] <> c::int as apart;
update t set (d[1], d[3]) = (select n, n + id from nextval('s') n) where id = 2 returning d;
update t set (a, b) = (select nextval('s'), id where id = 3) returning id, a, b;
update t set (a, b) = (select n, id from generate_series(1, 2) n);
update t set (a, b) = (with w as materialized (select nextval('s') n) select n, n + id from w) returning id, a, b;
update t set (a, b) = (select nextval('s'), t.id + u.id) from t u where u.id = t.id + 1 returning t.id, t.a, t.b;
select last_value from s;

insert into t (id) values (1), (2), (4) on conflict (id) do update set (b, a) = (select n, n + excluded.id from nextval('s') n)
  returning id, a, b;
merge into t using (values (1), (2)) v (id) on t.id = v.id
  when matched and t.id = 1 then update set c = null
  when matched then update set (b, a) = (select n, n + v.id from nextval('s') n);
select id, a, b from t order by id;

create view v as select id, a as x, b as y from t;
update v set (y, x) = (select n, n + id from nextval('s') n) where id = 3 returning *;
create table p (id int, a bigint, b bigint) partition by list (id);
create table p1 partition of p for values in (1);
create table p2 (b bigint, a bigint, id int);
alter table p attach partition p2 for values in (2);
insert into p values (1), (2);
update p set (a, b) = (select n, n + id from nextval('s') n) returning *;
create table log (id int);
create rule r as on insert to log do also update t set (a, b) = (select n, n + new.id from nextval('s') n) where t.id = new.id;
insert into log values (4);
select id, a, b from t where id = 4;
select last_value from s;
drop view v;
drop table log, t, p;
drop sequence s;

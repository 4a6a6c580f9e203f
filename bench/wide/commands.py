"""Jobs for the utility commands: on large tables, on many partitions, and many times on small objects."""

from common import FILES, checksum, loop, n, repeat

ROWS, PARTITIONS, TIMES = n(500000), n(5000), n(200)
SETUP = [
    "create table small (id int primary key, t text)",
    "insert into small select g, g from generate_series(1, 100) g",
    "create function same(int) returns int language sql immutable return $1",
    "create function keep() returns trigger language plpgsql as 'begin return new; end'",
    "create function notice() returns event_trigger language plpgsql as 'begin end'",
    "create procedure nothing(int) language plpgsql as 'begin end'",
]
LARGE = [
    "drop table if exists large cascade",
    f"create table large as select g id, (g * 7919::int8 % 1000003)::int k, g % 100 a, g % 50 b, md5(g::text) t from generate_series(1, {ROWS}) g",
    "alter table large add primary key (id)",
    "vacuum analyze large",
]
LARGE_CHECKSUM = checksum("k", "large where id % 1000 = 0")


def on_large(*statements, prepare=()):
    return [*LARGE, *prepare], [*statements, LARGE_CHECKSUM]


def among_partitions(strategy, bound, *statements, prepare=(), with_default=False):
    """Repeats statements beside many partitions. `bound` gives the bound for a number `#`."""
    table = f"by_{strategy}" + "_with_default" * with_default

    def create(c, port):
        if not c.execute("select to_regclass(%s)", (table,)).fetchone()[0]:
            c.execute(f"create table {table} (k int primary key, v text) partition by {strategy} (k)")
            others = f"create table {table}_# partition of {table} for values {bound.replace('#', '(1000 + #)')}"
            repeat(PARTITIONS // (5 if with_default else 1), others)(c, port)
            if with_default:
                c.execute(f"create table {table}_rest partition of {table} default")

    def written(texts):
        return repeat(TIMES, *(text.replace("$table", table).replace("$bound", f"for values {bound}") for text in texts))

    return [create, written(prepare)], written(statements)


RANGE, LIST = "from (#) to (# + 1)", "in (#)"
CREATE_AND_DROP = ["create table new_# partition of $table $bound", "drop table new_#"]
JOBS = {
    "create index concurrently": on_large("create index concurrently on large (k)"),
    "reindex": on_large("reindex table large"),
    "vacuum": on_large("vacuum large", prepare=["create index on large (k)", "delete from large where id % 3 = 0"]),
    "vacuum freeze": on_large("vacuum (freeze) large"),
    "vacuum full": on_large("vacuum full large"),
    "analyze": on_large("analyze large"),
    "extended statistics": on_large("create statistics on a, b, k from large", "analyze large"),
    "change a type": on_large("alter table large alter k type bigint"),
    "add a column": on_large("alter table large add c int generated always as (a + b) stored"),
    "add constraints": on_large("alter table large add check (k >= 0), alter t set not null, add unique (t)"),
    "add a foreign key": on_large("alter table large add foreign key (id) references large"),
    "set unlogged": on_large("alter table large set unlogged", "alter table large set logged"),
    "create table as": on_large("create table copied as table large", "select * into selected from large", "drop table copied, selected"),
    "refresh": on_large("refresh materialized view sums", prepare=["create materialized view sums as select k / 9 k, sum(a) from large group by 1"]),
    "copy files": on_large(f"copy large to '{FILES.name}/$port.tsv'", "truncate large", f"copy large from '{FILES.name}/$port.tsv'"),
    "held cursor": on_large("declare held scroll cursor with hold for table large", "move last in held", "move backward all in held", "close held"),
    "checkpoint": on_large("update large set a = 0", "checkpoint"),
    "range partitions": among_partitions("range", RANGE, *CREATE_AND_DROP),
    "list partitions": among_partitions("list", LIST, *CREATE_AND_DROP),
    "partitions beside a default": among_partitions("range", RANGE, *CREATE_AND_DROP, with_default=True),
    "attach and detach": among_partitions(
        "range", RANGE, "alter table $table attach partition loose_# $bound", "alter table $table detach partition loose_#",
        prepare=["create table loose_# (like $table including all)"],
    ),
    "hash partitions": (
        "create table by_hash (k int primary key) partition by hash (k)",
        loop(n(1000), f"execute format('create table by_hash_%s partition of by_hash for values with (modulus {n(1000)}, remainder %s)', i, i - 1)"),
    ),
}

# The statements that are repeated for each number `#`, separated by `; `.
REPEATED = {
    "tables": "create table o# (id serial primary key, t text unique); alter table o# rename t to u; comment on table o# is 'c'; drop table o#",
    "indexes": "create index o# on small (t); alter index o# set (fillfactor = 70); drop index concurrently o#",
    "views": "create view o# as table small; alter view o# rename to p#; drop view p#",
    "schemas": "create schema o# create table t (a int); alter schema o# rename to p#; drop schema p# cascade",
    "sequences": "create sequence o#; alter sequence o# restart 9 cache 5; drop sequence o#",
    "types": "create type o# as enum ('a'); alter type o# add value 'b'; create type p# as (a o#); drop type p#, o#",
    "domains": "create domain o# as int; alter domain o# add check (value > 0); drop domain o#",
    "routines": "create function o#() returns int language sql return 1; alter function o# stable; create procedure p#() language sql as ''; drop routine o#, p#",
    "aggregates": "create aggregate o#(int) (sfunc = int4pl, stype = int); drop aggregate o#(int)",
    "operators": "create operator @@@ (function = same, rightarg = int); drop operator @@@ (none, int)",
    "operator classes": "create operator class o# for type int using hash as operator 1 =, function 1 same(int); drop operator family o# using hash",
    "casts": "create cast (int as uuid) with inout; drop cast (int as uuid)",
    "collations": "create collation o# from \"C\"; drop collation o#",
    "text search": "create text search configuration o# (copy = english); alter text search configuration o# drop mapping for url; drop text search configuration o#",
    "triggers": "create trigger o# before insert on small for each row execute function keep(); alter table small disable trigger o#; drop trigger o# on small",
    "event triggers": "create event trigger o# on ddl_command_end execute function notice(); comment on table small is 'c'; drop event trigger o#",
    "rules": "create rule o# as on delete to small do instead nothing; drop rule o# on small",
    "policies": "create policy o# on small using (id > 0); alter policy o# on small using (id > 1); drop policy o# on small",
    "roles": "create role wide#; alter role wide# set work_mem = '8MB'; grant pg_monitor to wide#; revoke pg_monitor from wide#; drop role wide#",
    "privileges": "grant select on small to pg_monitor; revoke all on small from pg_monitor; alter default privileges grant select on tables to pg_monitor",
    "owners": "create role wide#; alter table small owner to wide#; reassign owned by wide# to postgres; drop owned by wide#; drop role wide#",
    "extensions": "create extension tablefunc; drop extension tablefunc",
    "foreign servers": "create foreign data wrapper o#; create server o# foreign data wrapper o#; create foreign table o# () server o#; drop foreign data wrapper o# cascade",
    "publications": "create publication o# for table small; alter publication o# set (publish = 'insert'); drop publication o#",
    "subscriptions": "create subscription o# connection '' publication p with (connect = false, slot_name = none); drop subscription o#",
    "databases": "alter database wide set work_mem = '8MB'; alter database wide reset all",
    "settings": "set work_mem = '8MB'; show work_mem; reset all; discard all",
    "prepared statements": "prepare o# (int) as select t from small where id = $1; execute o# (1); explain execute o# (2); deallocate o#",
    "transactions": "begin; lock table small; set constraints all deferred; savepoint s; delete from small; rollback to s; commit",
    "two phases": "begin; update small set t = '#' where id = 1; prepare transaction 'wide'; commit prepared 'wide'",
    "calls": "call nothing(#); do 'begin end'",
    "channels": "listen o#; notify o#; unlisten o#",
}
JOBS |= {name: repeat(TIMES, *statements.split("; ")) for name, statements in REPEATED.items()}

"""What applications, test suites and operators do besides short transactions."""

import hashlib
import shutil
import subprocess

import psycopg

from common import FILES, PROGRAMS, bench, loop, n, repeat, tool

JOBS_DEPEND_ON_EARLIER_ONES = True
ACCOUNTS, DAYS = n(100000), n(730)
SETUP = [
    "create table account(id int primary key, email text unique, plan text, region int, joined date)",
    f"insert into account select g, 'user' || g || '@example.org', (array['free','team','firm'])[1 + g % 3], g % 40, date '2024-01-01' + g % 900 from generate_series(1, {ACCOUNTS}) g",
    "create table event(id bigint primary key, account int, kind text, at timestamptz, amount numeric(12, 2), tags text[], body jsonb)",
    f"""insert into event select g, 1 + g::bigint * 7919 % {ACCOUNTS}, 'kind' || g % 17, timestamptz '2026-01-01 00:00+00' + g * interval '41 s', g % 99991 / 7.0, array['t' || g % 50, 'u' || g % 1000],
       jsonb_build_object('ip', '10.0.' || g % 250 || '.' || g % 199, 'agent', md5(g::text), 'n', g % 1000, 'items', jsonb_build_array(jsonb_build_object('sku', g % 5000, 'qty', g % 7))) from generate_series(1, {n(500000)}) g""",
    "create index on event(account, at)",
    "create table word as select g id, translate(substr(md5(g::text), 1, 4 + g % 6), '0123456789', 'ghiklmnops') w from generate_series(1, 5000) g",
    f"create table article as select a id, string_agg(w, ' ' order by k) body from generate_series(1, {n(10000)}) a, generate_series(1, 80) k, word where word.id = 1 + (a * k * k + k) % 5000 group by a",
    "alter table article add primary key(id)",
    "vacuum analyze",
]


def connect_and_ask(c, port):
    for i in range(n(200)):
        with psycopg.connect(port=port, autocommit=True) as other:
            other.execute("select a.email, count(*) from account a join event e on e.account = a.id where a.id = %s group by 1", (i,))


def pipeline(c, port):
    c.execute("create table piped(id int primary key, t text)")
    with c.transaction(), c.cursor() as cursor:
        cursor.executemany("insert into piped values (%s, %s) returning id", [(i, str(i)) for i in range(n(30000))])


def files_in(c, port):
    c.execute("create table file(id int primary key, data bytea)")
    for i in range(n(100)):
        c.execute("insert into file values (%s, %b)", (i, hashlib.shake_128(b"%d" % i).digest(1_000_000)))


def files_out(c, port):
    return sum(len(c.execute("select data from file where id = %s", (i,), binary=True).fetchone()[0]) for i in range(n(100)))


def copy_between(options):
    def job(c, port):
        c.execute("drop table if exists copied; create table copied(like event)")
        psql = f"{PROGRAMS}/psql -Xq -p {port} -c"
        subprocess.run(f"{psql} 'copy event to stdout {options}' | {psql} 'copy copied from stdin {options}'", shell=True, check=True)
    return job


def dump(c, port):
    shutil.rmtree(f"{FILES.name}/{port}", ignore_errors=True)
    tool("pg_dump", port, "-Fd", "-Z0", "-j2", "-f", f"{FILES.name}/{port}")


def restore(c, port):
    c.execute("drop database if exists restored")
    c.execute("create database restored")
    tool("pg_restore", port, "-j2", "-d", "restored", f"{FILES.name}/{port}")


def test_databases(c, port):
    c.execute("drop database if exists model")
    c.execute("create database model")
    with psycopg.connect(port=port, dbname="model", autocommit=True) as model:
        model.execute("".join(f"create table t{i}(id serial primary key, name text unique, at timestamptz);" for i in range(60)))
    for _ in range(n(10)):
        c.execute("create database trial template model")
        with psycopg.connect(port=port, dbname="trial", autocommit=True) as trial:
            trial.execute("insert into t7(name) values ('a')")
        c.execute("drop database trial with (force)")
    c.execute("drop database model")


def notifications(c, port):
    listeners = [psycopg.connect(port=port, autocommit=True) for _ in range(10)]
    for listener in listeners:
        listener.execute("listen news")
    for i in range(n(3000)):
        c.execute("select pg_notify('news', %s)", (str(i),))
    heard = [len(list(listener.notifies(timeout=20, stop_after=n(3000)))) for listener in listeners]
    for listener in listeners:
        listener.close()
    return heard


def server_cursor(c, port):
    with c.transaction():
        c.execute("declare k cursor for select id, kind, at from event order by id")
        return sum(c.execute("fetch 100 from k").rowcount for _ in range(n(4000)))


JOBS = {
    "connect and ask?": connect_and_ask,
    "pipelined inserts": pipeline,
    "store files": files_in,
    "read files?": files_out,
    "large objects": [f"create table lo as select lo_from_bytea(0, data) o from file where id < {n(40)}", "select sum(length(lo_get(o))) from lo"],
    "copy csv": copy_between("(format csv)"),
    "copy binary": copy_between("(format binary)"),
    "dump": dump,
    "restore": restore,
    "copy a database": ["drop database if exists second", "create database second template restored"],
    "drop databases": ["drop database second", "drop database restored"],
    "test databases": test_databases,
    "truncate for each test": ["".join(f"create table f{i}(id serial primary key, t text unique);" for i in range(40))] + ["insert into f3(t) values ('a')", "truncate " + ", ".join(f"f{i}" for i in range(40)) + " restart identity"] * n(30),
    "temporary tables": repeat(n(500), "begin", "create temp table s(id int primary key, t text) on commit drop", "insert into s select id, email from account where id between %s and %s + 50", "commit"),
    "temporary bulk": ["create temp table tb as select * from event", "update tb set kind = upper(kind)", "drop table tb"],
    "unlogged bulk": ["create unlogged table ub as select * from event", "create index on ub(at)", "drop table ub"],
    "notifications": notifications,
    "server cursor?": server_cursor,
    "savepoints": repeat(n(2000), "begin", "savepoint a", "update account set region = region + 0 where id = %s", "release a", "commit"),
    "serializable": bench(f"\\set a random(1, {ACCOUNTS})\nbegin isolation level serializable;\nselect count(*) from event where account = :a;\nupdate account set region = region where id = :a;\ncommit;", 8, n(1000), "--max-tries=20"),
    "advisory locks?": bench("\\set a random(1, 1000)\nselect pg_advisory_xact_lock(:a);", 8, n(5000)),
    "any of 500 keys?": bench(f"\\set a random(1, {n(90000)})\nselect * from account where id = any(array(select generate_series(:a::int, :a::int + 9980, 20)));", 4, n(300)),
    "long in list?": repeat(n(100), "select count(*) from account where id in (" + ", ".join(str(i * 13) for i in range(5000)) + ") and region <> %s"),
    "catalog reflection?": repeat(n(30), """select c.table_name, c.column_name, c.data_type, k.constraint_name from information_schema.columns c left join information_schema.key_column_usage k
        on (k.table_schema, k.table_name, k.column_name) = (c.table_schema, c.table_name, c.column_name) where c.table_schema = 'public' and c.ordinal_position <> %s"""),
    "create partitions": ["create table reading(at date, device int, v float8, primary key(device, at)) partition by range(at)",
                          loop(DAYS, "execute format('create table reading_%s partition of reading for values from (%L) to (%L)', i, date '2025-01-01' + i - 1, date '2025-01-01' + i)")],
    "fill partitions": [f"insert into reading select date '2025-01-01' + d, v, d + v from generate_series(1, 500) v, generate_series(0, {DAYS - 1}) d", "analyze reading"],
    "one partition?": bench(f"\\set d random(0, {DAYS - 1})\nselect v from reading where device = 7 and at = date '2025-01-01' + :d::int;", 4, n(2000)),
    "insert into one partition": bench(f"\\set d random(0, {DAYS - 1})\n\\set v random(1000, 1000000000)\ninsert into reading values (date '2025-01-01' + :d::int, :v, 1) on conflict do nothing;", 4, n(2000)),
    "newest of all partitions?": repeat(n(40), "select * from reading where device = %s order by at desc limit 5"),
    "jsonb fields?": "select body->>'ip' ip, sum((body->>'n')::int) from event where body->'items'->0->>'qty' = '3' group by 1 order by 2 desc, 1 limit 5",
    "jsonb path?": "select count(*) from event where body @? '$.items[*] ? (@.qty > 4 && @.sku < 900)'",
    "jsonb unnest?": "select sum((i->>'qty')::int) from event, jsonb_array_elements(body->'items') i",
    "jsonb from text?": "select count(body::text::jsonb) from event",
    "jsonb update": "update event set body = jsonb_set(body, '{n}', '1') || '{\"seen\": true}' where id % 5 = 0",
    "json_table?": "select sum(qty) from event, json_table(body, '$.items[*]' columns (sku int, qty int)) where id <= 200000",
    "array overlap?": "select count(*) from event where tags && array['t3', 'u77'] or 'u5' = any(tags)",
    "array index": "create index on event using gin(tags)",
    "array search?": "select sum((select count(*) from event where tags @> array['t' || g % 50, 'u' || g])) from generate_series(0, 999) g",
    "brin": ["create index on event using brin(at)", "select sum((select count(*) from event where at between d and d + interval '6 hours')) from generate_series(timestamptz '2026-01-01 00:00+00', '2026-08-01', '1 day') d"],
    "hash index": ["create index on event using hash((body->>'agent'))", f"select sum((select count(*) from event where body->>'agent' = md5(g::text))) from generate_series(1, {n(50000)}) g"],
    "text search index": ["alter table article add v tsvector generated always as (to_tsvector('english', body)) stored", "create index on article using gin(v)", "analyze article"],
    "text search rank?": "select count((select ts_headline('english', body, q) from article where v @@ q order by ts_rank(v, q) desc, id limit 1)) from (select plainto_tsquery('english', w) q from word where id <= 500) s",
    "text search prefix?": "select sum((select count(*) from article where v @@ to_tsquery('english', substr(w, 1, 3) || ':*'))) from word where id <= 300",
    "regular expressions?": "select sum(length(regexp_replace(body, '\\m([a-f])(\\w+)', '\\2\\1', 'g'))), count(*) filter (where body ~* 'ab[c-h]+ [a-z]{5} ') from article",
    "ilike?": "select count(*) from event where body->>'agent' ilike '%AB%cd%'",
    "split and join?": "select count(distinct w), length(string_agg(w, ',')) from article, unnest(string_to_array(body, ' ')) w",
    "time zones?": "select to_char(date_trunc('day', at at time zone 'America/New_York'), 'YYYY-MM-DD Dy'), count(*) from event group by 1 order by 1 limit 3",
    "numeric division?": "select round(sum(amount / (1 + id % 97) * 1.0825), 4), round(stddev(amount), 4) from event",
    "percentiles?": "select kind, percentile_disc(array[0.5, 0.99]) within group (order by amount) from event group by 1 order by 1",
    "running totals?": "select max(s), max(l) from (select sum(amount) over w s, at - lag(at) over w l from event window w as (partition by account order by at)) x",
    "moving window?": "select round(max(a), 4) from (select avg(amount) over (order by id rows 100 preceding) a from event) x",
    "distinct on?": "select count(*), sum(amount) from (select distinct on (account) * from event order by account, at desc) x",
    "cube?": "select count(*) from (select plan, region, kind, sum(amount) from event e join account a on a.id = e.account group by cube(1, 2, 3)) x",
    "gaps by series?": "select count(*), sum(n) from (select d, count(e.id) n from generate_series(timestamptz '2026-01-01 00:00+00', '2026-08-01', '1 hour') d left join event e on date_trunc('hour', e.at) = d group by 1) x",
    "row security?": ["do $$ begin create role tenant; exception when duplicate_object then null; end $$", "grant select on event, account to tenant", "alter table event enable row level security",
                      "drop policy if exists p on event", "create policy p on event using (exists (select from account a where a.id = account and a.region = current_setting('app.region')::int))", "set app.region = 7", "set role tenant"]
                     + ["select count(*), max(at) from event where id between 1000 and 3000"] * n(100) + ["reset role"],
    "merge": f"merge into account a using (select g id from generate_series({ACCOUNTS // 2 + 1}, {ACCOUNTS * 3 // 2}) g) s on s.id = a.id when matched then update set plan = 'team' when not matched then insert values (s.id, 'new' || s.id, 'free', 1, '2026-01-01')",
    "cascading delete": [f"create table parent as select id from account where id <= {ACCOUNTS}", "alter table parent add primary key(id)", "create table child as select id, account from event", "create index on child(account)",
                         "alter table child add foreign key(account) references parent on delete cascade", "delete from parent where id % 2 = 0"],
    "random keys": ["create table token(id uuid primary key, a uuid unique)", f"insert into token select md5(g::text)::uuid, md5((-g)::text)::uuid from generate_series(1, {n(400000)}) g"],
    "delete and vacuum": ["delete from token where id < '80000000-0000-0000-0000-000000000000'", "vacuum token"],
    "sequence?": f"create sequence if not exists q; do $$ begin perform nextval('q') from generate_series(1, {n(2000000)}); end $$",
    "commit in a loop": ["create table tick(i int)", loop(n(5000), "insert into tick values (i); commit")],
    "dynamic sql?": loop(n(30000), "execute format('select email from %I where id = $1', 'account') into t using i"),
    "exceptions?": loop(n(30000), "begin insert into account(id) values (i); exception when unique_violation then null; end"),
    "array building?": f"do $$ declare a int[] := '{{}}'; t text := ''; begin for i in 1..{n(300000)} loop a := a || i; a[i] := a[i] + 1; end loop; for i in 1..{n(20000)} loop t := t || i; end loop; end $$",
    "materialized view": ["create materialized view daily as select account, at::date d, sum(amount) from event group by 1, 2", "create unique index on daily(account, d)", "refresh materialized view concurrently daily"],
    "analyze?": "analyze",
    "reindex": "reindex table concurrently event",
    "cluster": "cluster event using event_account_at_idx",
    "logical decoding": ["create table stream(id int primary key, t text)", "select 1 from pg_create_logical_replication_slot('wide', 'pgoutput')", "create publication everything for table stream",
                         f"insert into stream select g, md5(g::text) from generate_series(1, {n(300000)}) g", "select count(*) from pg_logical_slot_get_binary_changes('wide', null, null, 'proto_version', '1', 'publication_names', 'everything')",
                         "select 1 from pg_drop_replication_slot('wide')"],
}

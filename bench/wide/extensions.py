"""A job for each extension that both servers have. Their operator classes are in indexes.py."""

from common import FILES, checksum, loop, n

ROWS = n(200000)
SETUP = [
    f"create table item as select g, md5(g::text) t, translate(left(md5(g::text), 8), '0123456789', 'éhiklmnöps') w from generate_series(1, {ROWS}) g",
    "alter table item add primary key (g)",
    "vacuum analyze item",
]
SOME = f"item where g <= {ROWS // 10}"
ITSELF = "host=127.0.0.1 port=$port dbname=wide user=postgres"


def with_trigger(table, call):
    return [f"create table {table} (id int, at timestamp)", f"create trigger t before insert or update on {table} for each row execute function {call}"]


# For each extension, the preparation and the work.
EXTENSIONS = {
    "amcheck?": ([], ["select bt_index_parent_check('item_pkey', true)", "select count(*) from verify_heapam('item')"]),
    "autoinc": (["create sequence numbers", *with_trigger("numbered", "autoinc(id, numbers)")], f"insert into numbered select from {SOME}"),
    "citext?": ([], "select count(distinct w::citext), count(*) filter (where t::citext like 'A%') from item"),
    "cube?": ([], checksum("cube_union(cube(array[g, 1, 2]), cube(array[0, g % 7, 9]))", "item")),
    "dblink?": ([], checksum("t", f"dblink('{ITSELF}', 'select g, t from item') as r (g int, t text)")),
    "earthdistance?": ([], f"select round(sum(earth_distance(ll_to_earth(g % 80, g % 170), ll_to_earth(50, 8))) / 1e6) from {SOME}"),
    "file_fdw?": (
        [
            f"copy item to '{FILES.name}/$port.csv' (format csv)",
            "create server files foreign data wrapper file_fdw",
            f"create foreign table lines (g int, t text, w text) server files options (filename '{FILES.name}/$port.csv', format 'csv')",
        ],
        checksum("w", "lines"),
    ),
    "fuzzystrmatch?": ([], checksum("levenshtein(t, w) || soundex(t) || dmetaphone(t)", SOME)),
    "hstore?": ([], checksum("(hstore(item) || 'a=>1'::hstore) -> 'w'", "item")),
    "intarray?": ([], checksum("uniq(sort(array[g % 7, g % 5, g % 3, g])) & array[1, 2, 3]", "item")),
    "isn?": ([], checksum("(lpad(g::text, 12, '4') || '?')::ean13", "item")),
    "lo": (
        ["create table picture (o lo)", "create trigger t before delete on picture for each row execute function lo_manage(o)"],
        [f"insert into picture select lo_from_bytea(0, t::bytea) from item where g <= {n(3000)}", "delete from picture"],
    ),
    "ltree?": ([], checksum("subpath(p, 1), p ~ '*.b1*.*'", "item, text2ltree(format('a.b%s.c%s', g % 50, g)) p")),
    "moddatetime": (
        [f"create table stamped as select g, localtimestamp at from {SOME}", "create trigger t before update on stamped for each row execute function moddatetime(at)"],
        "update stamped set g = -g",
    ),
    "pg_buffercache?": ([], "select count(*) > 0 from pg_buffercache"),
    "pg_prewarm?": ([], loop(100, "perform pg_prewarm('item')")),
    "pg_stat_statements?": ([], loop(n(100), "perform count(*) from pg_stat_statements")),
    "pg_trgm?": ([], checksum("round(similarity(t, 'abc123')::numeric + word_similarity('abc', t)::numeric, 3)", SOME)),
    "pgcrypto?": ([], checksum("hmac(t, 'key', 'sha256') || encrypt(t::bytea, 'key', 'aes')", SOME)),
    "pgrowlocks": ([], ["begin", f"select count(*) from (select from {SOME} for share) l", "select count(*) from pgrowlocks('item')", "commit"]),
    "pgstattuple?": ([], "select tuple_count from pgstattuple('item'), pgstatindex('item_pkey')"),
    "postgres_fdw?": (
        [
            "create server itself foreign data wrapper postgres_fdw options (host '127.0.0.1', port '$port', dbname 'wide')",
            "create user mapping for postgres server itself options (user 'postgres')",
            "create schema remote",
            "import foreign schema public limit to (item) from server itself into remote",
        ],
        checksum("r.t || l.w", "remote.item r join item l using (g)"),
    ),
    "sslinfo?": ([], checksum("ssl_is_used() or g = 0", "item")),
    "tablefunc?": ([], checksum("c", "crosstab('select g / 3, g % 3, t from item order by g') as c (k int, a text, b text, d text)")),
    "tsm_system_rows?": ([], f"select count(*) from item tablesample system_rows({ROWS // 2})"),
    "tsm_system_time?": ([], "select count(*) from item tablesample system_time(60000)"),
    "unaccent?": ([], checksum("unaccent(w)", "item")),
    "uuid-ossp?": ([], checksum("uuid_generate_v5(uuid_ns_dns(), t)", "item")),
}
JOBS = {
    name: ([f'create extension if not exists "{name.rstrip("?")}" cascade', *preparation], work)
    for name, (preparation, work) in EXTENSIONS.items()
}

"""Three jobs for each index method and operator class: a build, searches, and insertions into the built index."""

from common import n

SETUP = [f"create extension {name}" for name in "bloom btree_gin btree_gist cube hstore intarray ltree pg_trgm".split()]
SETUP += ["set enable_seqscan = off", "set jit = off"]

MIXED = "(g * 7919::int8 % 1000003)::int"
MOMENT = "timestamptz '2026-01-01 00:00+00' + {} * interval '41 s'"
START = MOMENT.format(MIXED)
PERIOD = f"tstzrange({START}, case when g % 5000 > 0 then {START} + g % 90 * interval '1 min' end)"
POINT = "point(g * 7919::int8 % 10007, g * 104729::int8 % 10009)"
BOX = f"box({POINT}, {POINT} + point(g % 9, g % 7))"
NEAR = "box(point(k * 9, k * 7), point(k * 9 + 90, k * 7 + 90))"
ADDRESS = f"inet '10.0.0.0' + {MIXED} * 16"
NETWORK = "network(set_masklen(inet '10.0.0.0' + k * 4096, 22))"
WORDS = "format('w%s w%s w%s w%s', g % 11, g % 101, g % 1009, g % 10007)"
DOCUMENT = "jsonb_build_object('kind', g % 17, 'n', g % 10007, 'tags', array['t' || g % 1009])"

# For each index: its method and columns, its rows at scale 10, the value x for a number g, and a condition for a number k.
INDEXES = {
    "btree int": ("btree (x)", 1000000, MIXED, "x between k * 900 and k * 900 + 500"),
    "btree text": ("btree (x)", 500000, "md5(g::text)", "x = md5(k::text)"),
    "btree two columns": ("btree (y, x desc)", 500000, START, f"y = k % 100 and x > {MOMENT.format(990000)}"),
    "btree expression": ("btree ((x ->> 'n'))", 300000, DOCUMENT, "x ->> 'n' = k::text"),
    "btree partial": ("btree (x) include (y) where y < 5", 1000000, MIXED, "y < 5 and x between k * 900 and k * 900 + 5000"),
    "btree beside large values": ("btree (y)", 20000, "repeat(md5(g::text), 500)", "y = k"),
    "hash": ("hash (x)", 500000, "md5(g::text)", "x = md5(k::text)"),
    "gist range": ("gist (x)", 400000, PERIOD, f"x @> {MOMENT.format('k * 900')}"),
    "gist multirange": ("gist (x)", 200000, f"multirange({PERIOD})", f"x @> {MOMENT.format('k * 900')}"),
    "gist int and range": ("gist (y, x)", 400000, PERIOD, f"y = k % 100 and x @> {MOMENT.format('k * 900')}"),
    "gist point": ("gist (x)", 400000, POINT, f"x <@ {NEAR}"),
    "gist box": ("gist (x)", 200000, BOX, f"x && {NEAR}"),
    "gist polygon": ("gist (x)", 100000, f"polygon({BOX})", f"x && polygon({NEAR})"),
    "gist circle": ("gist (x)", 100000, f"circle({POINT}, g % 9)", f"x && circle({NEAR})"),
    "gist inet": ("gist (x inet_ops)", 200000, ADDRESS, f"x << {NETWORK}"),
    "gist text": ("gist (x)", 200000, "md5(g::text)", "x = md5(k::text)"),
    "gist tsvector": ("gist (x)", 50000, f"{WORDS}::tsvector", "x @@ ('w' || k + 2000)::tsquery"),
    "gist trigrams": ("gist (x gist_trgm_ops)", 30000, "left(md5(g::text), 12)", "x like '%' || substr(md5(k::text), 2, 7) || '%'"),
    "gist cube": ("gist (x)", 100000, "cube(array[g % 997, g % 991, g % 983])", "x <@ cube_enlarge(cube(array[k, k, k]), 9, 3)"),
    "gist ltree": ("gist (x)", 100000, "format('a%s.b%s.c%s', g % 101, g % 53, g)::ltree", "x <@ format('a%s.b%s', k % 101, k % 53)::ltree"),
    "gist hstore": ("gist (x)", 50000, "hstore('k' || g % 1009, 'v' || g % 7)", "x ? ('k' || k)"),
    "gist intarray": ("gist (x gist__intbig_ops)", 50000, "array[g % 101, g % 1009, g % 10007]", "x @> array[k + 2000]"),
    "spgist point": ("spgist (x)", 400000, POINT, f"x <@ {NEAR}"),
    "spgist box": ("spgist (x)", 200000, BOX, f"x && {NEAR}"),
    "spgist range": ("spgist (x)", 200000, PERIOD, f"x @> {MOMENT.format('k * 900')}"),
    "spgist inet": ("spgist (x)", 200000, ADDRESS, f"x << {NETWORK}"),
    "spgist text": ("spgist (x)", 200000, "md5(g::text)", "x ^@ left(md5(k::text), 3)"),
    "gin array": ("gin (x)", 300000, "array['a' || g % 50, 'b' || g % 1009]", "x && array['b' || k, 'c']"),
    "gin tsvector": ("gin (x)", 200000, f"{WORDS}::tsvector", "x @@ format('w%s:* & w3', k + 100)::tsquery"),
    "gin expression": ("gin (to_tsvector('english', x))", 100000, WORDS, "to_tsvector('english', x) @@ format('w%s & !w3', k)::tsquery"),
    "gin jsonb": ("gin (x)", 200000, DOCUMENT, "x @> jsonb_build_object('n', k + 20)"),
    "gin jsonb paths": ("gin (x jsonb_path_ops)", 200000, DOCUMENT, "x @> jsonb_build_object('tags', array['t' || k])"),
    "gin trigrams": ("gin (x gin_trgm_ops)", 100000, "md5(g::text)", "x like '%' || substr(md5(k::text), 2, 7) || '%'"),
    "gin hstore": ("gin (x)", 200000, "hstore('k' || g % 1009, 'v' || g % 7)", "x ? ('k' || k)"),
    "gin intarray": ("gin (x gin__int_ops)", 200000, "array[g % 101, g % 1009, g % 10007]", "x @> array[k + 200]"),
    "gin scalars": ("gin (y, x)", 300000, "g % 1009", "y = k % 100 and x = k"),
    "brin minmax": ("brin (x) with (pages_per_range = 8)", 1000000, "g", "x between k * 90 and k * 90 + 500"),
    "brin multi": ("brin (x int4_minmax_multi_ops) with (pages_per_range = 8)", 500000, "g", "x = k * 90"),
    "brin bloom": ("brin (x int4_bloom_ops) with (pages_per_range = 8)", 500000, "g / 10", "x = k * 9"),
    "brin inclusion": ("brin (x) with (pages_per_range = 8)", 500000, "int4range(g, g + 9)", "x @> k * 90"),
    "bloom": ("bloom (y, x)", 100000, MIXED, "y = k % 100 and x = k * 7919"),
}


def jobs(name, definition, rows, value, condition):
    def values(first, last):
        return f"select {value} x, g % 100 y from generate_series({first}, {last}) g"

    table = name.replace(" ", "_")
    fill = [f"create table if not exists {table} as {values(1, n(rows))}", f"vacuum analyze {table}"]
    build = f"create index if not exists {table}_index on {table} using {definition}"
    search = f"select sum((select count(*) from {table} where {condition})) from generate_series(1, {n(1000)}) k"
    return {
        f"{name} build": (fill, build),
        f"{name} search?": ([*fill, build, f"analyze {table}"], search),
        f"{name} insert": ([*fill, build], f"insert into {table} {values(n(rows) + 1, n(rows) + n(rows) // 10)}"),
    }


JOBS = {name: job for index, parts in INDEXES.items() for name, job in jobs(index, *parts).items()}
JOBS["exclusion constraint"] = (
    f"create table booking as select g % 100 room, int4range(g, g + 90) during from generate_series(1, {n(100000)}) g",
    "alter table booking add exclude using gist (room with =, during with &&)",
)
JOBS["nearest points?"] = (
    [f"create table place as select {POINT} x from generate_series(1, {n(400000)}) g", "create index on place using gist (x)"],
    f"select round(sum((select x <-> point(k, k) from place order by 1 offset 9 limit 1))) from generate_series(1, {n(5000)}) k",
)

"""A job for each type: input, output, an operation, and a sort if the type has an order."""

from common import n

DAY, MOMENT = "date '2020-01-01' + g % 4000", "timestamptz '2026-01-01 00:00+00' + g * interval '41 s'"
POINT, ADDRESS = "point(g % 997, g % 991)", "inet '10.0.0.0' + g * 37 % 16000000"
SETUP = [
    "create type mood as enum ('low', 'level', 'high')",
    "create type pair as (k int, v text)",
    "create domain positive as int check (value > 0)",
    "set timezone = 'Europe/Berlin'",
]

# For each type, the value for a number g, and an operation on a value x.
ORDERED = {
    "bool": ("g % 3 = 0", "not x"),
    "int2": ("g % 30000", "x / 7::int2"),
    "int4": ("g * 7", "x % 1000 + x / 3"),
    "int8": ("g * 7919000::int8", "x >> 3 # x"),
    "float4": ("g / 8.0", "x * 2::float4"),
    "float8": ("g / 7.0", "sqrt(x) + x"),
    "numeric": ("g / 7.0", "round(x * x / 3, 2)"),
    "money": ("g / 7.0", "x * 3"),
    "text": ("md5(g::text)", "upper(substr(x, 3, 9)) || strpos(x, 'a')"),
    "varchar(40)": ("md5(g::text)", "replace(x, 'a', 'bc')"),
    "char(40)": ("md5(g::text)", "x like '%ab%'"),
    '"char"': ("chr(65 + g % 26)", "x::int"),
    "name": ("md5(g::text)", "x > '8'"),
    "bytea": ("sha256(int4send(g))", "encode(substr(x, 2, 12), 'base64')"),
    "bit(32)": ("g", "bit_count(x & (x << 1))"),
    "varbit": ("g::bit(24)", "x || ~x"),
    "date": (DAY, "extract(dow from x + 3)"),
    "time": ("time '00:00' + g * interval '41 ms'", "x + interval '1 hour'"),
    "timetz": ("timetz '00:00+02' + g * interval '41 ms'", "x at time zone 'UTC'"),
    "timestamp": (MOMENT, "date_bin('15 min', x, '2026-01-01')"),
    "timestamptz": (MOMENT, "age(x + interval '1 month', '2020-01-01')"),
    "interval": ("g * interval '1 day 41 s'", "justify_interval(x * 2)"),
    "uuid": ("md5(g::text)", "uuid_extract_version(x)"),
    "inet": (ADDRESS, "network(set_masklen(x, 20))"),
    "cidr": (f"network(set_masklen({ADDRESS}, 28))", "x << '10.1.0.0/16'"),
    "macaddr": ("left(md5(g::text), 12)", "trunc(x)"),
    "macaddr8": ("left(md5(g::text), 16)", "macaddr8_set7bit(x)"),
    "oid": ("g", "x::int8 + 1"),
    "tid": ("format('(%s,%s)', g / 50, g % 50)", "x < '(100,1)'"),
    "xid8": ("g::text", "x > '1000'"),
    "pg_lsn": ("pg_lsn '1/0' + g", "x - '0/0'"),
    "jsonb": ("jsonb_build_object('k', g, 'v', array[g % 7, g % 9])", "x - 'k' || '{\"w\": 1}'"),
    "tsvector": ("format('a%s:1 b%s:2 c:3', g % 97, g)", "x @@ 'a1 <-> b:*'"),
    "tsquery": ("format('a%s & !(b%s | c)', g % 97, g)", "numnode(x && 'd')"),
    "int4[]": ("array[g % 7, g, g % 9]", "array_position(x || 1, 1)"),
    "text[]": ("array['a' || g % 7, 'b ' || g]", "array_to_string(x[2:], ',')"),
    "mood": ("(enum_range(null::mood))[1 + g % 3]", "x > 'low'"),
    "pair": ("row(g % 1000, 'v' || g)", "(x).k + 1"),
    "positive": ("g", "(x + 1)::positive"),
    "int4range": ("int4range(g, g + g % 50)", "x * '[1000,90000)'"),
    "int8range": ("int8range(g, g + g % 50)", "x -|- '[1000,90000)'"),
    "numrange": ("numrange(g / 4.0, g)", "x @> 1000.5"),
    "daterange": (f"daterange({DAY}, null)", "lower(x)"),
    "tsrange": (f"tsrange({DAY}, '2040-01-01')", "x && '[2021-01-01,2022-01-01)'"),
    "tstzrange": (f"tstzrange({MOMENT}, '2040-01-01')", "upper(x) - lower(x)"),
    "int4multirange": ("int4multirange(int4range(g, g + 2), int4range(g + 9, g + 20))", "x - '{[1000,90000)}'"),
    "tstzmultirange": (f"tstzmultirange(tstzrange({MOMENT}, null))", "range_merge(x)"),
}
UNORDERED = {
    "json": ("json_build_object('k', g, 'v', array[g % 7, g % 9])", "x -> 'v' ->> 1"),
    "jsonpath": ("format('$.a[%s] ? (@.b > 1)', g % 3)", "jsonb_path_exists('{\"a\": [{\"b\": 2}]}', x)"),
    "xml": ("xmlelement(name a, xmlattributes(g as k), 'text')", "xmlconcat(x, x)"),
    "point": (POINT, "x <-> '(0,0)' < 500"),
    "lseg": (f"lseg({POINT}, '(0,-1)')", "@@ x"),
    "line": ("format('{1,%s,2}', g)", "x ?|| '{1,5,0}'"),
    "box": (f"box({POINT}, '(0,0)')", "area(x)"),
    "path": ("format('[(0,0),(%s,1),(2,2)]', g)", "npoints(x + point '(1,1)')"),
    "polygon": (f"polygon(box({POINT}, '(-1,-1)'))", "x @> point '(300.5,300.5)'"),
    "circle": (f"circle({POINT}, g % 9)", "x && '<(9,9),90>'"),
    "regclass": ("(array['pg_class', 'pg_type'])[1 + g % 2]", "x::oid"),
    "regtype": ("(array['integer', 'text[]'])[1 + g % 2]", "x::oid"),
    "pg_snapshot": ("format('%s:%s:%s', g, g + 9, g + 2)", "pg_visible_in_snapshot('1000', x)"),
}


def job(name, value, operation):
    fill = f"create table item as select ({value})::{name} x from generate_series(1, {n(200000)}) g"
    distinct = ", count(distinct x)" if name in ORDERED else ""
    query = f"select sum(hashtext(x::text::{name}::text)), sum(hashtext(({operation})::text)){distinct} from item"
    return ["drop table if exists item", fill, "vacuum analyze item"], query


JOBS = {f"{name}?": job(name, *parts) for name, parts in (ORDERED | UNORDERED).items()}

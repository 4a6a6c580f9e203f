//! Families of types that can be compared with each other, and their sample values.

pub const DEFINITIONS: &str = "
    SET TimeZone = 'America/New_York';
    SET synchronous_commit = off;
    CREATE EXTENSION citext;
    CREATE COLLATION caseless (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
    CREATE COLLATION german (provider = icu, locale = 'de');
    CREATE TYPE mood AS ENUM ('sad', 'fine', 'glad', 'wild');
    CREATE DOMAIN quantity AS bigint CHECK (VALUE > -9);
    CREATE DOMAIN price AS numeric(6, 2);
    CREATE DOMAIN code AS char(4);
    CREATE DOMAIN padded AS bpchar;
    CREATE DOMAIN label AS varchar(6);
    CREATE DOMAIN email AS citext;
    CREATE DOMAIN moment AS timestamp;
    CREATE DOMAIN birthday AS date;
    CREATE DOMAIN ratio AS float4;
    CREATE DOMAIN numbers AS numeric[];
    CREATE DOMAIN span AS numrange;
    CREATE TYPE pair AS (n numeric, c bpchar);
    CREATE DOMAIN couple AS pair;
    CREATE TYPE person AS (name text COLLATE caseless, mood mood);
    CREATE TYPE tagged AS (tag padded, n int);
    CREATE TYPE floatrange AS RANGE (subtype = float8);
    CREATE TYPE moodrange AS RANGE (subtype = mood)";

pub struct TypeFamily {
    /// The type names, separated by `|`. Values are parsed as the first type and cast to the others.
    pub types: &'static str,
    /// The values, separated by `|`, in ascending order for every type. Variants that are equal in some types are
    /// separated by `~`.
    pub values: &'static str,
    /// The index methods that support the family. `hash` also means that its values can be hashed.
    pub methods: &'static [&'static str],
    /// Whether the family is tested in unique, foreign and partition keys.
    pub is_key: bool,
}

impl TypeFamily {
    const fn new(methods: &'static [&'static str], types: &'static str, values: &'static str) -> TypeFamily {
        TypeFamily { types, values, methods, is_key: true }
    }

    pub fn is_array(&self) -> bool {
        self.types.contains("[]")
    }
}

const SORTED: &[&str] = &["btree"];
const HASHED: &[&str] = &["btree", "hash"];
const SCALAR: &[&str] = &["btree", "hash", "brin"];
const ARRAY: &[&str] = &["btree", "hash", "gin"];
const RANGE: &[&str] = &["btree", "hash", "gist"];

const PADDED_STRINGS: &str = "~ |a~a ~a  |ab~ab |b~b |c";
const MIXED_CASE_STRINGS: &str = "a~A~a |ab~Ab~AB|b~B~B |d~D";
const PADDED_ARRAYS: &str = r#"{}|{a}~{"a "}|{a,b}~{"a ","b  "}|{b}~{"b "}|{NULL}"#;
const CASED_ARRAYS: &str = "{}|{a}~{A}|{a,b}~{a,B}|{b}~{B}|{NULL}";

#[rustfmt::skip]
pub const FAMILIES: &[TypeFamily] = &[
    TypeFamily::new(HASHED, "mood", "sad|fine|glad|wild"),
    TypeFamily::new(SCALAR, "varchar|char(3)|char(5)|bpchar", PADDED_STRINGS),
    TypeFamily::new(SCALAR, "text|varchar|char(3)|name", PADDED_STRINGS),
    TypeFamily::new(SCALAR, "varchar|code|padded|label", PADDED_STRINGS),
    TypeFamily::new(HASHED, "citext|email", MIXED_CASE_STRINGS),
    TypeFamily::new(HASHED, "text|citext|varchar", MIXED_CASE_STRINGS),
    TypeFamily::new(SCALAR, "text|text COLLATE caseless|varchar COLLATE caseless|bpchar COLLATE caseless", MIXED_CASE_STRINGS),
    TypeFamily::new(SCALAR, "text|text COLLATE german|varchar COLLATE german|padded COLLATE german", MIXED_CASE_STRINGS),
    TypeFamily::new(SCALAR, "int2|int4|int8|quantity", "-1|0|1|2|32767"),
    TypeFamily::new(SCALAR, "int4|oid|int8", "0|1|2|70000"),
    TypeFamily::new(SCALAR, "numeric|numeric(5,1)|numeric(7,3)|price|int4", "-1~-1.0|0~0.00|1~1.0~1.04|2~2.25|100~1e2"),
    TypeFamily::new(SCALAR, "float8|float4|ratio|numeric", "-Infinity|0~-0|0.1|1.5~1.50|NaN"),
    TypeFamily::new(SCALAR, "timestamp|date|timestamptz|moment|birthday",
        "-infinity|2024-03-09~2024-03-09 12:00|2024-03-10|2024-05-01~2024-05-01 04:00|infinity"),
    TypeFamily::new(SCALAR, "interval|interval(0)", "-1 day~-24:00|0~1 day -24:00|1 day~24:00|1 mon~30 days|1 year~360 days"),
    TypeFamily::new(SCALAR, "timetz|time", "01:00+00|10:00+00~11:00+01|15:00+00~15:00+02|23:00+00"),
    TypeFamily::new(HASHED, "inet|cidr", "10.0.0.0/8~10.0.0.1/8|10.0.0.0/16|11.0.0.1~11.0.0.1/32|::1"),
    TypeFamily::new(SORTED, "money", "-1|0|1~1.00|2.5"),
    TypeFamily::new(SORTED, "tsvector", "|a~a a|b|a b~b a"),
    TypeFamily::new(SORTED, "varbit|varbit(4)", "0~00~000|01~010|1~10~100|111"),
    TypeFamily::new(SCALAR, "bytea", r"\x|\x00|\x0000|\x01|\xff"),
    TypeFamily::new(HASHED, "jsonb", r#"null|"a"|1~1.0|[1]~[1.00]|{"a":1,"b":2}~{"b":2.0,"a":1}"#),
    TypeFamily::new(ARRAY, "numeric[]|numbers|numeric(4,1)[]", "{}|{1}~{1.0}~[0:0]={1}|{1,2}~{{1,2}}|{1,NULL}~{1.0,NULL}|{2}"),
    TypeFamily::new(ARRAY, "mood[]", "{}|{sad}|{sad,glad}|{fine}|{NULL}"),
    TypeFamily::new(ARRAY, "bpchar[]|char(3)[]", PADDED_ARRAYS),
    TypeFamily::new(ARRAY, "citext[]", CASED_ARRAYS),
    TypeFamily::new(HASHED, "text[]|text[] COLLATE caseless", CASED_ARRAYS),
    TypeFamily::new(RANGE, "numrange|span", "empty~[1,1)|(,1)~(,1.0)|[1,2)~[1.0,2.00)|[1,2]|(1,)"),
    TypeFamily::new(RANGE, "floatrange", "empty|[0,1)~[-0,1)|[0,Infinity]|[0,)|[1,NaN]"),
    TypeFamily::new(RANGE, "moodrange", "empty|[sad,fine)|[sad,fine]|[fine,)"),
    TypeFamily::new(RANGE, "int4multirange", "{}|{[1,2)}~{[1,1]}|{[1,2),[4,5)}|{[1,3)}~{[1,2),[2,3)}"),
    TypeFamily::new(HASHED, "pair|couple", r#"(1,a)~(1.0,"a ")|(1,b)|(1,)~(1.00,)|(2,a)|(,)"#),
    TypeFamily::new(HASHED, "person", "(a,sad)~(A,sad)|(a,fine)~(A,fine)|(b,sad)~(B,sad)|(c,)"),
    TypeFamily::new(HASHED, "person[]", r#"{}|{"(a,sad)"}~{"(A,sad)"}|{"(b,sad)"}~{"(B,sad)"}|{NULL}"#),
    // The keys of these types treat trailing spaces as significant, which is a known difference (docs/sql.md).
    TypeFamily { is_key: false, ..TypeFamily::new(ARRAY, "padded[]", PADDED_ARRAYS) },
    TypeFamily { is_key: false, ..TypeFamily::new(HASHED, "tagged", r#"(a,1)~("a ",1)|(a,2)~("a  ",2)|(b,1)|(c,)"#) },
];

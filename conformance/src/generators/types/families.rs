//! Families of types that can be compared with each other, and their sample values.

pub const TYPE_DEFINITIONS_SQL: &str = "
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
    pub type_names: &'static str,
    /// The values, separated by `|`, in an order that is ascending for every type of the family. Variants of a value
    /// that some of the types consider equal are separated by `~`.
    pub values: &'static str,
    /// The index methods that support the family. `hash` also means that its values can be hashed.
    pub index_methods: &'static [&'static str],
    /// Whether the family is tested in unique, foreign and partition keys.
    pub is_tested_in_keys: bool,
}

impl TypeFamily {
    const fn new(
        index_methods: &'static [&'static str],
        type_names: &'static str,
        values: &'static str,
    ) -> TypeFamily {
        TypeFamily { type_names, values, index_methods, is_tested_in_keys: true }
    }

    pub fn is_array(&self) -> bool {
        self.type_names.contains("[]")
    }
}

const SORTABLE_INDEX_METHODS: &[&str] = &["btree"];
const HASHABLE_INDEX_METHODS: &[&str] = &["btree", "hash"];
const SCALAR_INDEX_METHODS: &[&str] = &["btree", "hash", "brin"];
const ARRAY_INDEX_METHODS: &[&str] = &["btree", "hash", "gin"];
const RANGE_INDEX_METHODS: &[&str] = &["btree", "hash", "gist"];

const PADDED_STRINGS: &str = "~ |a~a ~a  |ab~ab |b~b |c";
const MIXED_CASE_STRINGS: &str = "a~A~a |ab~Ab~AB|b~B~B |d~D";
const PADDED_ARRAYS: &str = r#"{}|{a}~{"a "}|{a,b}~{"a ","b  "}|{b}~{"b "}|{NULL}"#;
const MIXED_CASE_ARRAYS: &str = "{}|{a}~{A}|{a,b}~{a,B}|{b}~{B}|{NULL}";

#[rustfmt::skip]
pub const FAMILIES: &[TypeFamily] = &[
    TypeFamily::new(HASHABLE_INDEX_METHODS, "mood", "sad|fine|glad|wild"),
    TypeFamily::new(SCALAR_INDEX_METHODS, "varchar|char(3)|char(5)|bpchar", PADDED_STRINGS),
    TypeFamily::new(SCALAR_INDEX_METHODS, "text|varchar|char(3)|name", PADDED_STRINGS),
    TypeFamily::new(SCALAR_INDEX_METHODS, "varchar|code|padded|label", PADDED_STRINGS),
    TypeFamily::new(HASHABLE_INDEX_METHODS, "citext|email", MIXED_CASE_STRINGS),
    TypeFamily::new(HASHABLE_INDEX_METHODS, "text|citext|varchar", MIXED_CASE_STRINGS),
    TypeFamily::new(SCALAR_INDEX_METHODS, "text|text COLLATE caseless|varchar COLLATE caseless|bpchar COLLATE caseless", MIXED_CASE_STRINGS),
    TypeFamily::new(SCALAR_INDEX_METHODS, "text|text COLLATE german|varchar COLLATE german|padded COLLATE german", MIXED_CASE_STRINGS),
    TypeFamily::new(SCALAR_INDEX_METHODS, "int2|int4|int8|quantity", "-1|0|1|2|32767"),
    TypeFamily::new(SCALAR_INDEX_METHODS, "int4|oid|int8", "0|1|2|70000"),
    TypeFamily::new(SCALAR_INDEX_METHODS, "numeric|numeric(5,1)|numeric(7,3)|price|int4", "-1~-1.0|0~0.00|1~1.0~1.04|2~2.25|100~1e2"),
    TypeFamily::new(SCALAR_INDEX_METHODS, "float8|float4|ratio|numeric", "-Infinity|0~-0|0.1|1.5~1.50|NaN"),
    TypeFamily::new(SCALAR_INDEX_METHODS, "timestamp|date|timestamptz|moment|birthday",
        "-infinity|2024-03-09~2024-03-09 12:00|2024-03-10|2024-05-01~2024-05-01 04:00|infinity"),
    TypeFamily::new(SCALAR_INDEX_METHODS, "interval|interval(0)", "-1 day~-24:00|0~1 day -24:00|1 day~24:00|1 mon~30 days|1 year~360 days"),
    TypeFamily::new(SCALAR_INDEX_METHODS, "timetz|time", "01:00+00|10:00+00~11:00+01|15:00+00~15:00+02|23:00+00"),
    TypeFamily::new(HASHABLE_INDEX_METHODS, "inet|cidr", "10.0.0.0/8~10.0.0.1/8|10.0.0.0/16|11.0.0.1~11.0.0.1/32|::1"),
    TypeFamily::new(SORTABLE_INDEX_METHODS, "money", "-1|0|1~1.00|2.5"),
    TypeFamily::new(SORTABLE_INDEX_METHODS, "tsvector", "|a~a a|b|a b~b a"),
    TypeFamily::new(SORTABLE_INDEX_METHODS, "varbit|varbit(4)", "0~00~000|01~010|1~10~100|111"),
    TypeFamily::new(SCALAR_INDEX_METHODS, "bytea", r"\x|\x00|\x0000|\x01|\xff"),
    TypeFamily::new(HASHABLE_INDEX_METHODS, "jsonb", r#"null|"a"|1~1.0|[1]~[1.00]|{"a":1,"b":2}~{"b":2.0,"a":1}"#),
    TypeFamily::new(ARRAY_INDEX_METHODS, "numeric[]|numbers|numeric(4,1)[]", "{}|{1}~{1.0}~[0:0]={1}|{1,2}~{{1,2}}|{1,NULL}~{1.0,NULL}|{2}"),
    TypeFamily::new(ARRAY_INDEX_METHODS, "mood[]", "{}|{sad}|{sad,glad}|{fine}|{NULL}"),
    TypeFamily::new(ARRAY_INDEX_METHODS, "bpchar[]|char(3)[]", PADDED_ARRAYS),
    TypeFamily::new(ARRAY_INDEX_METHODS, "citext[]", MIXED_CASE_ARRAYS),
    TypeFamily::new(HASHABLE_INDEX_METHODS, "text[]|text[] COLLATE caseless", MIXED_CASE_ARRAYS),
    TypeFamily::new(RANGE_INDEX_METHODS, "numrange|span", "empty~[1,1)|(,1)~(,1.0)|[1,2)~[1.0,2.00)|[1,2]|(1,)"),
    TypeFamily::new(RANGE_INDEX_METHODS, "floatrange", "empty|[0,1)~[-0,1)|[0,Infinity]|[0,)|[1,NaN]"),
    TypeFamily::new(RANGE_INDEX_METHODS, "moodrange", "empty|[sad,fine)|[sad,fine]|[fine,)"),
    TypeFamily::new(RANGE_INDEX_METHODS, "int4multirange", "{}|{[1,2)}~{[1,1]}|{[1,2),[4,5)}|{[1,3)}~{[1,2),[2,3)}"),
    TypeFamily::new(HASHABLE_INDEX_METHODS, "pair|couple", r#"(1,a)~(1.0,"a ")|(1,b)|(1,)~(1.00,)|(2,a)|(,)"#),
    TypeFamily::new(HASHABLE_INDEX_METHODS, "person", "(a,sad)~(A,sad)|(a,fine)~(A,fine)|(b,sad)~(B,sad)|(c,)"),
    TypeFamily::new(HASHABLE_INDEX_METHODS, "person[]", r#"{}|{"(a,sad)"}~{"(A,sad)"}|{"(b,sad)"}~{"(B,sad)"}|{NULL}"#),
    // The keys of these types treat trailing spaces as significant, which is a known difference (docs/sql.md).
    TypeFamily { is_tested_in_keys: false, ..TypeFamily::new(ARRAY_INDEX_METHODS, "padded[]", PADDED_ARRAYS) },
    TypeFamily { is_tested_in_keys: false, ..TypeFamily::new(HASHABLE_INDEX_METHODS, "tagged", r#"(a,1)~("a ",1)|(a,2)~("a  ",2)|(b,1)|(c,)"#) },
];

//! OIDs of the built-in types that the code names, with the values from PostgreSQL 15's `pg_type`.

pub(crate) mod info;
pub(crate) mod modifiers;
pub(crate) mod name;
pub(crate) mod table;

use crate::Oid;

/// The OID of the type `bool`.
pub const BOOL: Oid = 16;
/// The OID of the type `bytea`.
pub const BYTEA: Oid = 17;
/// The OID of the type `"char"`.
pub const CHAR: Oid = 18;
/// The OID of the type `name`.
pub const NAME: Oid = 19;
/// The OID of the type `int8`.
pub const INT8: Oid = 20;
/// The OID of the type `int2`.
pub const INT2: Oid = 21;
/// The OID of the type `int2vector`.
pub const INT2VECTOR: Oid = 22;
/// The OID of the type `int4`.
pub const INT4: Oid = 23;
/// The OID of the type `regproc`.
pub const REGPROC: Oid = 24;
/// The OID of the type `text`.
pub const TEXT: Oid = 25;
/// The OID of the type `oid`.
pub const OID: Oid = 26;
/// The OID of the type `tid`.
pub const TID: Oid = 27;
/// The OID of the type `xid`.
pub const XID: Oid = 28;
/// The OID of the type `cid`.
pub const CID: Oid = 29;
/// The OID of the type `oidvector`.
pub const OIDVECTOR: Oid = 30;
/// The OID of the type `json`.
pub const JSON: Oid = 114;
/// The OID of the type `xml`.
pub const XML: Oid = 142;
/// The OID of the type `pg_node_tree`.
pub const PG_NODE_TREE: Oid = 194;
/// The OID of the type `json[]`.
pub const JSON_ARRAY: Oid = 199;
/// The OID of the type `point`.
pub const POINT: Oid = 600;
/// The OID of the type `lseg`.
pub const LSEG: Oid = 601;
/// The OID of the type `path`.
pub const PATH: Oid = 602;
/// The OID of the type `box`.
pub const BOX: Oid = 603;
/// The OID of the type `polygon`.
pub const POLYGON: Oid = 604;
/// The OID of the type `line`.
pub const LINE: Oid = 628;
/// The OID of the type `cidr`.
pub const CIDR: Oid = 650;
/// The OID of the type `float4`.
pub const FLOAT4: Oid = 700;
/// The OID of the type `float8`.
pub const FLOAT8: Oid = 701;
/// The OID of the type `unknown`.
pub const UNKNOWN: Oid = 705;
/// The OID of the type `circle`.
pub const CIRCLE: Oid = 718;
/// The OID of the type `macaddr8`.
pub const MACADDR8: Oid = 774;
/// The OID of the type `money`.
pub const MONEY: Oid = 790;
/// The OID of the type `macaddr`.
pub const MACADDR: Oid = 829;
/// The OID of the type `inet`.
pub const INET: Oid = 869;
/// The OID of the type `bool[]`.
pub const BOOL_ARRAY: Oid = 1000;
/// The OID of the type `"char"[]`.
pub const CHAR_ARRAY: Oid = 1002;
/// The OID of the type `name[]`.
pub const NAME_ARRAY: Oid = 1003;
/// The OID of the type `int2[]`.
pub const INT2_ARRAY: Oid = 1005;
/// The OID of the type `int4[]`.
pub const INT4_ARRAY: Oid = 1007;
/// The OID of the type `text[]`.
pub const TEXT_ARRAY: Oid = 1009;
/// The OID of the type `varchar[]`.
pub const VARCHAR_ARRAY: Oid = 1015;
/// The OID of the type `int8[]`.
pub const INT8_ARRAY: Oid = 1016;
/// The OID of the type `float4[]`.
pub const FLOAT4_ARRAY: Oid = 1021;
/// The OID of the type `float8[]`.
pub const FLOAT8_ARRAY: Oid = 1022;
/// The OID of the type `oid[]`.
pub const OID_ARRAY: Oid = 1028;
/// The OID of the type `aclitem`.
pub const ACLITEM: Oid = 1033;
/// The OID of the type `aclitem[]`.
pub const ACLITEM_ARRAY: Oid = 1034;
/// The OID of the type `bpchar`.
pub const BPCHAR: Oid = 1042;
/// The OID of the type `varchar`.
pub const VARCHAR: Oid = 1043;
/// The OID of the type `date`.
pub const DATE: Oid = 1082;
/// The OID of the type `time`.
pub const TIME: Oid = 1083;
/// The OID of the type `timestamp`.
pub const TIMESTAMP: Oid = 1114;
/// The OID of the type `timestamp[]`.
pub const TIMESTAMP_ARRAY: Oid = 1115;
/// The OID of the type `date[]`.
pub const DATE_ARRAY: Oid = 1182;
/// The OID of the type `timestamptz`.
pub const TIMESTAMPTZ: Oid = 1184;
/// The OID of the type `timestamptz[]`.
pub const TIMESTAMPTZ_ARRAY: Oid = 1185;
/// The OID of the type `interval`.
pub const INTERVAL: Oid = 1186;
/// The OID of the type `numeric[]`.
pub const NUMERIC_ARRAY: Oid = 1231;
/// The OID of the type `cstring[]`.
pub const CSTRING_ARRAY: Oid = 1263;
/// The OID of the type `timetz`.
pub const TIMETZ: Oid = 1266;
/// The OID of the type `bit`.
pub const BIT: Oid = 1560;
/// The OID of the type `varbit`.
pub const VARBIT: Oid = 1562;
/// The OID of the type `numeric`.
pub const NUMERIC: Oid = 1700;
/// The OID of the type `refcursor`.
pub const REFCURSOR: Oid = 1790;
/// The OID of the type `regprocedure`.
pub const REGPROCEDURE: Oid = 2202;
/// The OID of the type `regoper`.
pub const REGOPER: Oid = 2203;
/// The OID of the type `regoperator`.
pub const REGOPERATOR: Oid = 2204;
/// The OID of the type `regclass`.
pub const REGCLASS: Oid = 2205;
/// The OID of the type `regtype`.
pub const REGTYPE: Oid = 2206;
/// The OID of the type `regtype[]`.
pub const REGTYPE_ARRAY: Oid = 2211;
/// The OID of the type `record`.
pub const RECORD: Oid = 2249;
/// The OID of the type `cstring`.
pub const CSTRING: Oid = 2275;
/// The OID of the type `any`.
pub const ANY: Oid = 2276;
/// The OID of the type `anyarray`.
pub const ANYARRAY: Oid = 2277;
/// The OID of the type `void`.
pub const VOID: Oid = 2278;
/// The OID of the type `trigger`.
pub const TRIGGER: Oid = 2279;
/// The OID of the type `internal`.
pub const INTERNAL: Oid = 2281;
/// The OID of the type `anyelement`.
pub const ANYELEMENT: Oid = 2283;
/// The OID of the type `record[]`.
pub const RECORD_ARRAY: Oid = 2287;
/// The OID of the type `anynonarray`.
pub const ANYNONARRAY: Oid = 2776;
/// The OID of the type `uuid`.
pub const UUID: Oid = 2950;
/// The OID of the type `txid_snapshot`.
pub const TXID_SNAPSHOT: Oid = 2970;
/// The OID of the type `fdw_handler`.
pub const FDW_HANDLER: Oid = 3115;
/// The OID of the type `pg_lsn`.
pub const PG_LSN: Oid = 3220;
/// The OID of the type `pg_ndistinct`.
pub const PG_NDISTINCT: Oid = 3361;
/// The OID of the type `pg_dependencies`.
pub const PG_DEPENDENCIES: Oid = 3402;
/// The OID of the type `anyenum`.
pub const ANYENUM: Oid = 3500;
/// The OID of the type `tsvector`.
pub const TSVECTOR: Oid = 3614;
/// The OID of the type `tsquery`.
pub const TSQUERY: Oid = 3615;
/// The OID of the type `regconfig`.
pub const REGCONFIG: Oid = 3734;
/// The OID of the type `regdictionary`.
pub const REGDICTIONARY: Oid = 3769;
/// The OID of the type `jsonb`.
pub const JSONB: Oid = 3802;
/// The OID of the type `jsonb[]`.
pub const JSONB_ARRAY: Oid = 3807;
/// The OID of the type `anyrange`.
pub const ANYRANGE: Oid = 3831;
/// The OID of the type `event_trigger`.
pub const EVENT_TRIGGER: Oid = 3838;
/// The OID of the type `int4range`.
pub const INT4RANGE: Oid = 3904;
/// The OID of the type `numrange`.
pub const NUMRANGE: Oid = 3906;
/// The OID of the type `tsrange`.
pub const TSRANGE: Oid = 3908;
/// The OID of the type `tstzrange`.
pub const TSTZRANGE: Oid = 3910;
/// The OID of the type `daterange`.
pub const DATERANGE: Oid = 3912;
/// The OID of the type `int8range`.
pub const INT8RANGE: Oid = 3926;
/// The OID of the type `jsonpath`.
pub const JSONPATH: Oid = 4072;
/// The OID of the type `regnamespace`.
pub const REGNAMESPACE: Oid = 4089;
/// The OID of the type `regrole`.
pub const REGROLE: Oid = 4096;
/// The OID of the type `regcollation`.
pub const REGCOLLATION: Oid = 4191;
/// The OID of the type `int4multirange`.
pub const INT4MULTIRANGE: Oid = 4451;
/// The OID of the type `nummultirange`.
pub const NUMMULTIRANGE: Oid = 4532;
/// The OID of the type `tsmultirange`.
pub const TSMULTIRANGE: Oid = 4533;
/// The OID of the type `tstzmultirange`.
pub const TSTZMULTIRANGE: Oid = 4534;
/// The OID of the type `datemultirange`.
pub const DATEMULTIRANGE: Oid = 4535;
/// The OID of the type `int8multirange`.
pub const INT8MULTIRANGE: Oid = 4536;
/// The OID of the type `anymultirange`.
pub const ANYMULTIRANGE: Oid = 4537;
/// The OID of the type `anycompatiblemultirange`.
pub const ANYCOMPATIBLEMULTIRANGE: Oid = 4538;
/// The OID of the type `pg_mcv_list`.
pub const PG_MCV_LIST: Oid = 5017;
/// The OID of the type `pg_snapshot`.
pub const PG_SNAPSHOT: Oid = 5038;
/// The OID of the type `xid8`.
pub const XID8: Oid = 5069;
/// The OID of the type `anycompatible`.
pub const ANYCOMPATIBLE: Oid = 5077;
/// The OID of the type `anycompatiblearray`.
pub const ANYCOMPATIBLEARRAY: Oid = 5078;
/// The OID of the type `anycompatiblenonarray`.
pub const ANYCOMPATIBLENONARRAY: Oid = 5079;
/// The OID of the type `anycompatiblerange`.
pub const ANYCOMPATIBLERANGE: Oid = 5080;

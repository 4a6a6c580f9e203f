//! Executes statements and encodes their rows in the Data API's format.

use crate::call::{
    ApiRequest, BoundParameters, DecimalReturnType, LongReturnType, RecordsFormat, ResultOptions,
};
use crate::fault::UNSUPPORTED_RESULT_ROUTINE;
use crate::sessions::Deadline;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Datum, Env, Oid, io, types};
use redoubt_session::{OutputColumn, scram::to_base64};
use redoubt_wire::SocketlessSession;
use serde_json::{Value, json};

const MAX_RESULT_BYTES: usize = 1 << 20;
const MAX_FORMATTED_BYTES: usize = 10 << 20;

const COLUMN_METADATA_SQL: &str = "
    SELECT t.typname, t.typcategory, t.typelem::pg_catalog.int8, c.relname, n.nspname, a.attnotnull,
        a.attidentity <> '' OR pg_catalog.pg_get_expr(d.adbin, d.adrelid) LIKE 'nextval(%' AS counts
    FROM pg_catalog.pg_type t LEFT JOIN pg_catalog.pg_class c ON c.oid = $2
        LEFT JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
        LEFT JOIN pg_catalog.pg_attribute a ON a.attrelid = $2 AND a.attnum = $3
        LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = $2 AND d.adnum = $3
    WHERE t.oid = $1";

pub(crate) fn execute(
    direct: &mut SocketlessSession,
    call: &ApiRequest,
    sql: &str,
    parameters: &BoundParameters,
) -> PgResult<Value> {
    let is_formatted = call.format_records_as == Some(RecordsFormat::Json);
    let mut writer = RowEncoder { options: call.result_set_options, result_bytes: 0 };
    let (mut records, mut formatted) = (Vec::new(), String::new());
    let completed = direct.execute(sql, parameters, &mut |columns, values, env| {
        let fields = writer.encode_row(columns, values, env)?;
        if !is_formatted {
            records.push(Value::from_iter(fields.into_iter().map(ResultField::into_tagged_json)));
            return Ok(());
        }
        let members = columns
            .iter()
            .zip(fields)
            .map(|(column, field)| format!("{}:{}", json!(*column.name), field.value));
        formatted += &format!(",{{{}}}", Vec::from_iter(members).join(","));
        if formatted.len() < MAX_FORMATTED_BYTES {
            Ok(())
        } else {
            Err(unsupported_result_error("the formatted result is larger than 10 MiB"))
        }
    })?;
    let updated: Option<u64> = match Vec::from_iter(completed.command_tag.split(' '))[..] {
        ["INSERT" | "UPDATE" | "DELETE" | "MERGE", .., rows] => rows.parse().ok(),
        _ => None,
    };
    let mut answer = json!({ "numberOfRecordsUpdated": updated.unwrap_or(0) });
    match completed.columns {
        None => answer["generatedFields"] = json!([]),
        Some(_) if is_formatted => {
            answer["formattedRecords"] = format!("[{}]", formatted.trim_start_matches(',')).into()
        }
        Some(columns) => {
            answer["records"] = records.into();
            if call.include_result_metadata {
                answer["columnMetadata"] =
                    columns.iter().map(|column| column_metadata(direct, column)).collect::<PgResult<_>>()?;
            }
        }
    }
    Ok(answer)
}

/// Executes a statement once per parameter set. The first RETURNING row of each execution is reported as its generated
/// fields.
pub(crate) fn execute_batch(
    direct: &mut SocketlessSession,
    sql: &str,
    sets: &[BoundParameters],
    deadline: Deadline,
) -> PgResult<Value> {
    let (mut writer, mut results) = (RowEncoder::default(), Vec::new());
    for parameters in sets {
        deadline.check()?;
        let mut first = Vec::new();
        direct.execute(sql, parameters, &mut |columns, values, env| {
            if first.is_empty() {
                first.extend(
                    writer.encode_row(columns, values, env)?.into_iter().map(ResultField::into_tagged_json),
                );
            }
            Ok(())
        })?;
        results.push(json!({ "generatedFields": first }));
    }
    Ok(json!({ "updateResults": results }))
}

/// Returns an unsupported-result error. It fails the statement, so that a statement whose result cannot be returned
/// does not commit.
fn unsupported_result_error(message: &str) -> PgError {
    PgError::new(code::PROGRAM_LIMIT_EXCEEDED, message).routine(UNSUPPORTED_RESULT_ROUTINE)
}

struct ResultField {
    /// The value's Data API type. For an array, the type of its elements.
    type_name: &'static str,
    value: Value,
}

impl ResultField {
    fn into_tagged_json(self) -> Value {
        match self.value {
            Value::Null => json!({ "isNull": true }),
            Value::Array(_) => json!({ "arrayValue": { format!("{}Values", self.type_name): self.value } }),
            _ => json!({ format!("{}Value", self.type_name): self.value }),
        }
    }
}

#[derive(Default)]
struct RowEncoder {
    options: ResultOptions,
    /// The approximate size of the rows so far in PostgreSQL's wire protocol.
    result_bytes: usize,
}

impl RowEncoder {
    fn add_result_bytes(&mut self, bytes: usize) -> PgResult<()> {
        self.result_bytes += bytes;
        if self.result_bytes <= MAX_RESULT_BYTES {
            Ok(())
        } else {
            Err(unsupported_result_error("the result is larger than 1 MiB"))
        }
    }

    fn encode_row(
        &mut self,
        columns: &[OutputColumn],
        values: &[Datum],
        env: &dyn Env,
    ) -> PgResult<Vec<ResultField>> {
        self.add_result_bytes(7)?;
        columns
            .iter()
            .zip(values)
            .map(|(column, value)| self.encode_field(value, column.type_oid, env))
            .collect()
    }

    fn api_type_name(&self, type_oid: Oid) -> &'static str {
        match type_oid {
            types::BOOL => "boolean",
            types::INT2 | types::INT4 | types::INT8 | types::OID
                if self.options.long_return_type != Some(LongReturnType::String) =>
            {
                "long"
            }
            types::FLOAT4 | types::FLOAT8 => "double",
            types::NUMERIC if self.options.decimal_return_type == Some(DecimalReturnType::DoubleOrLong) => {
                "double"
            }
            _ => "string",
        }
    }

    fn encode_field(&mut self, value: &Datum, type_oid: Oid, env: &dyn Env) -> PgResult<ResultField> {
        self.add_result_bytes(4)?;
        let (type_name, mut text) = (self.api_type_name(type_oid), Vec::new());
        match value {
            Datum::Null => return Ok(ResultField { type_name, value: Value::Null }),
            Datum::Bytea(bytes) if type_oid == types::BYTEA => {
                return self
                    .add_result_bytes(bytes.len())
                    .map(|()| ResultField { type_name: "blob", value: to_base64(bytes).into() });
            }
            Datum::Array(array) if array.dims.len() > 1 => {
                return Err(unsupported_result_error("the result contains a multidimensional array"));
            }
            Datum::Array(array) => {
                let elements = array.elems.iter().map(|element| {
                    match self.encode_field(element, array.elem_type, env)?.value {
                        Value::Array(_) => {
                            Err(unsupported_result_error("the result contains an array of arrays"))
                        }
                        value => Ok(value),
                    }
                });
                return Ok(ResultField {
                    value: elements.collect::<PgResult<_>>()?,
                    type_name: self.api_type_name(array.elem_type),
                });
            }
            // In UTC, without an offset.
            Datum::TimestampTz(at_us) => {
                io::output(&Datum::Timestamp(*at_us), types::TIMESTAMP, env, &mut text)?
            }
            _ => io::output(value, type_oid, env, &mut text)?,
        }
        self.add_result_bytes(text.len())?;
        let text = String::from_utf8_lossy(&text);
        let (kind, value) = match (type_name, text.parse::<i64>()) {
            ("boolean", _) => (type_name, (text == "t").into()),
            ("long" | "double", Ok(whole)) if type_name == "long" || type_oid == types::NUMERIC => {
                ("long", whole.into())
            }
            ("double", _) => (
                type_name,
                text.parse::<f64>()
                    .ok()
                    .filter(|number| number.is_finite())
                    .map_or_else(|| text.into(), Value::from),
            ),
            _ => (type_name, text.into()),
        };
        Ok(ResultField { type_name: kind, value })
    }
}

/// Returns the type's code in `java.sql.Types`, and its precision if that is fixed.
fn jdbc_type(type_oid: Oid) -> (i32, i32) {
    match type_oid {
        types::BOOL => (-7, 1),
        types::INT2 => (5, 5),
        types::INT4 => (4, 10),
        types::INT8 | types::OID => (-5, 19),
        types::FLOAT4 => (7, 8),
        types::FLOAT8 => (8, 17),
        types::NUMERIC => (2, 0),
        types::BPCHAR | types::CHAR => (1, 1),
        types::TEXT | types::VARCHAR | types::NAME => (12, i32::MAX),
        types::BYTEA => (-2, i32::MAX),
        types::DATE => (91, 13),
        types::TIME | types::TIMETZ => (92, 15),
        types::TIMESTAMP | types::TIMESTAMPTZ => (93, 29),
        _ => (1111, i32::MAX),
    }
}

fn column_metadata(direct: &mut SocketlessSession, column: &OutputColumn) -> PgResult<Value> {
    const JDBC_ARRAY: i32 = 2003;
    let found = direct.select_json(
        COLUMN_METADATA_SQL,
        &[column.type_oid.to_string(), column.table_oid.to_string(), column.attribute_number.to_string()],
    )?;
    let (found, (number, precision), modifier) = (&found[0], jdbc_type(column.type_oid), column.typmod - 4);
    let (precision, scale) = match column.type_oid {
        types::NUMERIC if modifier >= 0 => (modifier >> 16, modifier << 21 >> 21),
        types::VARCHAR | types::BPCHAR if modifier >= 0 => (modifier, 0),
        _ => (precision, 0),
    };
    let element = found["typelem"].as_u64().filter(|_| found["typcategory"] == "A");
    Ok(json!({
        "name": *column.name, "label": *column.name, "typeName": found["typname"],
        "type": if element.is_some() { JDBC_ARRAY } else { number },
        "arrayBaseColumnType": element.map_or(0, |element| jdbc_type(element as Oid).0),
        "schemaName": found["nspname"].as_str().unwrap_or_default(),
        "tableName": found["relname"].as_str().unwrap_or_default(),
        "nullable": found["attnotnull"].as_bool().map_or(2, |is_required| u8::from(!is_required)),
        "isAutoIncrement": found["counts"] == true, "isSigned": found["typcategory"] == "N",
        "isCurrency": found["typname"] == "money", "isCaseSensitive": found["typcategory"] == "S",
        "precision": precision, "scale": scale,
    }))
}

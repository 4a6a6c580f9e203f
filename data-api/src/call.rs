//! Parses a request body, and converts its parameters to the form used by the extended query protocol.

use crate::fault::{ApiError, ApiErrorKind};
use redoubt_functions::{Oid, types};
use redoubt_session::scram::from_base64;
use redoubt_sql::lexer::{byte_range, lex};
use serde::Deserialize;
use std::collections::HashMap;

const MAX_SQL_CHARS: usize = 65_536;

pub(crate) type BoundParameters = Vec<(Oid, Option<String>)>;

/// The body of a Data API request, with the fields of all five operations. The resource ARN and secret ARN are ignored,
/// because the port identifies the cluster and the access key identifies the role.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct ApiRequest {
    sql: Option<String>,
    schema: String,
    pub database: String,
    pub transaction_id: String,
    pub parameters: Vec<Parameter>,
    pub parameter_sets: Vec<Vec<Parameter>>,
    pub include_result_metadata: bool,
    pub continue_after_timeout: bool,
    pub format_records_as: Option<RecordsFormat>,
    pub result_set_options: ResultOptions,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ResultOptions {
    pub decimal_return_type: Option<DecimalReturnType>,
    pub long_return_type: Option<LongReturnType>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum RecordsFormat {
    None,
    Json,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum DecimalReturnType {
    String,
    DoubleOrLong,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum LongReturnType {
    String,
    Long,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum TypeHint {
    Json,
    Uuid,
    Timestamp,
    Date,
    Time,
    Decimal,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Parameter {
    name: String,
    value: ParameterValue,
    type_hint: Option<TypeHint>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
enum ParameterValue {
    IsNull(bool),
    BooleanValue(bool),
    LongValue(i64),
    /// A floating-point parameter, as its original JSON text. The text is passed on unparsed, because the SQL engine's
    /// float parser rounds correctly. NaN and the infinities are JSON strings.
    DoubleValue(Box<serde_json::value::RawValue>),
    StringValue(String),
    BlobValue(String),
    ArrayValue(serde::de::IgnoredAny),
}

/// A SQL statement whose `:name` parameters have been rewritten to `$1`, `$2` and so on.
#[derive(Default)]
pub(crate) struct Statement {
    pub sql: String,
    parameter_names: Vec<String>,
}

impl ApiRequest {
    pub(crate) fn parse(body: &[u8]) -> Result<ApiRequest, ApiError> {
        let call: ApiRequest = serde_json::from_slice(body)
            .map_err(|error| ApiErrorKind::BadRequest.with_message(error.to_string()))?;
        if call.schema.is_empty() {
            Ok(call)
        } else {
            Err(ApiErrorKind::BadRequest.with_message("the schema parameter is not supported"))
        }
    }

    /// Rewrites `:name` parameters to `$n`. The SQL lexer distinguishes a parameter from a cast, a string and a
    /// comment. Inside brackets, `:name` may instead be the upper bound of an array slice. There it is rewritten only
    /// if the request supplies a parameter with that name.
    pub(crate) fn rewrite_named_parameters(&self) -> Result<Statement, ApiError> {
        let text =
            self.sql.as_deref().filter(|sql| sql.chars().count() <= MAX_SQL_CHARS && !sql.contains('\0'));
        let text = text.ok_or_else(|| {
            ApiErrorKind::BadRequest
                .with_message(format!("sql is required, with at most {MAX_SQL_CHARS} characters and no NUL"))
        })?;
        let given = index_by_name(self.parameter_sets.first().unwrap_or(&self.parameters));
        let tokens = Vec::from_iter(lex(text).tokens.into_iter().map(|token| byte_range(token.span)));
        let (mut statement, mut numbers, mut from, mut brackets) =
            (Statement::default(), HashMap::new(), 0, 0);
        for (token, next) in tokens.iter().zip(tokens.iter().skip(1)) {
            let name = &text[next.clone()];
            let is_name =
                token.end == next.start && name.starts_with(|c: char| c.is_alphanumeric() || c == '_');
            match &text[token.clone()] {
                "[" => brackets += 1,
                "]" => brackets -= 1,
                ":" if is_name && (brackets == 0 || given.contains_key(name)) => {
                    let number = numbers.entry(name).or_insert_with(|| {
                        statement.parameter_names.push(name.into());
                        statement.parameter_names.len()
                    });
                    statement.sql += &text[from..token.start];
                    // Without a space, the dollar sign would become part of the preceding identifier.
                    let gap = if statement.sql.ends_with(char::is_alphanumeric) { " " } else { "" };
                    statement.sql += &format!("{gap}${number}");
                    from = next.end;
                }
                _ => {}
            }
        }
        statement.sql += &text[from..];
        Ok(statement)
    }
}

fn index_by_name(parameters: &[Parameter]) -> HashMap<&str, &Parameter> {
    parameters.iter().map(|parameter| (parameter.name.as_str(), parameter)).collect()
}

impl Statement {
    pub(crate) fn bind(&self, parameters: &[Parameter]) -> Result<BoundParameters, ApiError> {
        let given = index_by_name(parameters);
        let bind = |name: &String| {
            let typed = given
                .get(name.as_str())
                .ok_or("Cannot find parameter")
                .and_then(|parameter| parameter.type_and_text());
            typed.map_err(|cause| ApiErrorKind::BadRequest.with_message(format!("{cause}: {name}")))
        };
        self.parameter_names.iter().map(bind).collect()
    }
}

impl Parameter {
    fn type_and_text(&self) -> Result<(Oid, Option<String>), &'static str> {
        let hinted = self.type_hint.map(|hint| match hint {
            TypeHint::Json => types::JSON,
            TypeHint::Uuid => types::UUID,
            TypeHint::Timestamp => types::TIMESTAMP,
            TypeHint::Date => types::DATE,
            TypeHint::Time => types::TIME,
            TypeHint::Decimal => types::NUMERIC,
        });
        let (own, text) = match &self.value {
            ParameterValue::IsNull(true) => return Ok((hinted.unwrap_or(0), None)),
            ParameterValue::IsNull(false) => return Err("isNull can only be true"),
            ParameterValue::BooleanValue(value) => (types::BOOL, value.to_string()),
            ParameterValue::LongValue(value) => (types::INT8, value.to_string()),
            ParameterValue::DoubleValue(value) => (types::FLOAT8, value.get().trim_matches('"').into()),
            ParameterValue::StringValue(value) => (types::VARCHAR, value.clone()),
            ParameterValue::BlobValue(value) => (
                types::BYTEA,
                format!("\\x{}", hex::encode(from_base64(value).ok_or("blobValue is not base64")?)),
            ),
            ParameterValue::ArrayValue(_) => return Err("Array parameters are not supported"),
        };
        Ok((hinted.unwrap_or(own), Some(text)))
    }
}

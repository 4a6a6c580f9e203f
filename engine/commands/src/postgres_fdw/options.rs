//! The option validator of `postgres_fdw`.

use crate::options::check_fdw_option_names;
use crate::remote::SERVER_KEYWORDS;
use redoubt_catalog::ddl::class;
use redoubt_error::{PgError, PgResult, code};
use redoubt_functions::{Oid, parse_bool};
use redoubt_statement::transaction::Transaction;

/// Validates the options of an object in `catalog`.
pub fn validate_options(tx: Transaction<'_>, options: &[&str], catalog: Oid) -> PgResult<()> {
    const SERVER_AND_TABLE_OPTIONS: &str = "updatable, truncatable, fetch_size, batch_size, async_capable";
    let known = match catalog {
        class::FOREIGN_SERVER => &format!(
            "{SERVER_KEYWORDS}, use_remote_estimate, fdw_startup_cost, fdw_tuple_cost, extensions, {SERVER_AND_TABLE_OPTIONS}, parallel_commit, keep_connections"
        ),
        class::FOREIGN_TABLE => {
            &format!("schema_name, table_name, use_remote_estimate, {SERVER_AND_TABLE_OPTIONS}")
        }
        class::USER_MAPPING => "user, password, sslpassword, password_required, sslcert, sslkey",
        class::ATTRIBUTE => "column_name",
        _ => "",
    };
    check_fdw_option_names(options, known, code::FDW_INVALID_OPTION_NAME)?;
    for (name, value) in options.iter().filter_map(|option| option.split_once('=')) {
        let invalid =
            |what| Err(PgError::new(code::INVALID_PARAMETER_VALUE, format!("\"{name}\" must be {what}")));
        let reserved = |message| {
            if tx.session_info.is_superuser() {
                Ok(())
            } else {
                Err(PgError::new(code::INSUFFICIENT_PRIVILEGE, message))
            }
        };
        match name {
            "use_remote_estimate"
            | "updatable"
            | "truncatable"
            | "async_capable"
            | "parallel_commit"
            | "keep_connections" => parse_boolean_option(name, value).map(drop),
            "fetch_size" | "batch_size" if !value.trim().parse().is_ok_and(|size: i32| size > 0) => {
                invalid("an integer value greater than zero")
            }
            "fdw_startup_cost" | "fdw_tuple_cost"
                if !value.trim().parse().is_ok_and(|cost: f64| cost >= 0.0) =>
            {
                invalid("a floating point value greater than or equal to zero")
            }
            "password_required" if !parse_boolean_option(name, value)? => {
                reserved("password_required=false is superuser-only")
            }
            "sslcert" | "sslkey" => reserved("sslcert and sslkey are superuser-only"),
            _ => Ok(()),
        }?;
    }
    Ok(())
}

pub(super) fn parse_boolean_option(name: &str, value: &str) -> PgResult<bool> {
    parse_bool(value)
        .ok_or_else(|| PgError::new(code::SYNTAX_ERROR, format!("{name} requires a Boolean value")))
}

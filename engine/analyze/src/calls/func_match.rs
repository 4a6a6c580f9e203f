//! Fitting a call's actual arguments to a function's parameters: defaults, VARIADIC, named notation.

use crate::calls::candidate::Candidate;
use crate::calls::func::FunctionMatch;
use crate::query::CallForm;
use redoubt_catalog::rows::PgProc;
use redoubt_functions::types;
use std::sync::Arc;

/// Matches a call's `count` arguments, positional or named, against a function's parameters. Returns the function as a
/// candidate with its declared parameter types, or `None` if the arguments do not fit.
pub(crate) fn match_arguments(
    proc: &Arc<PgProc>,
    count: usize,
    names: &[Option<Arc<str>>],
    variadic: bool,
) -> Option<Candidate<FunctionMatch>> {
    let parameters = proc.pronargs as usize;
    let defaults = proc.pronargdefaults as usize;
    if names.iter().any(Option::is_some) {
        let order = match_named_arguments(proc, count, names)?;
        // The array for a variadic parameter must be the last argument, marked with VARIADIC.
        if proc.provariadic != 0 && !(variadic && order.last() == Some(&Some(count - 1))) {
            return None;
        }
        // Declared types in the order of the actual arguments.
        let mut arg_types = vec![0; count];
        for (parameter, source) in order.iter().enumerate() {
            if let Some(index) = source {
                arg_types[*index] = proc.proargtypes[parameter];
            }
        }
        return Some(Candidate {
            arg_types,
            function_or_operator: FunctionMatch {
                proc: proc.clone(),
                is_ambiguous: false,
                arg_index_by_param: Some(order),
                variadic_start: None,
            },
        });
    }
    let expand = proc.provariadic != 0 && !variadic && count >= parameters;
    if expand {
        let first = parameters - 1;
        let mut args = proc.proargtypes[..first].to_vec();
        args.resize(count, proc.provariadic);
        // VARIADIC "any" takes its arguments as they are.
        let variadic_start = (proc.provariadic != types::ANY).then_some(first);
        return Some(Candidate {
            arg_types: args,
            function_or_operator: FunctionMatch {
                proc: proc.clone(),
                is_ambiguous: false,
                arg_index_by_param: None,
                variadic_start,
            },
        });
    }

    if count > parameters || count + defaults < parameters {
        return None;
    }
    let args = proc.proargtypes[..count].to_vec();
    Some(Candidate {
        arg_types: args,
        function_or_operator: FunctionMatch {
            proc: proc.clone(),
            is_ambiguous: false,
            arg_index_by_param: None,
            variadic_start: None,
        },
    })
}

/// Maps each parameter to its actual argument in named notation. Every parameter without an argument must have a
/// default (`MatchNamedCall`).
fn match_named_arguments(
    proc: &PgProc,
    count: usize,
    names: &[Option<Arc<str>>],
) -> Option<Vec<Option<usize>>> {
    let parameters = proc.pronargs as usize;
    if count > parameters {
        return None;
    }
    let declared = proc.proargnames.as_ref()?;
    // Consider input parameters only. Without modes, all parameters are inputs.
    let inputs: Vec<&Arc<str>> = match &proc.proargmodes {
        None => declared.iter().collect(),
        Some(modes) => declared
            .iter()
            .zip(modes)
            .filter(|(_, mode)| matches!(mode, 'i' | 'b' | 'v'))
            .map(|(name, _)| name)
            .collect(),
    };
    let mut order = vec![None; parameters];
    for (index, name) in names.iter().enumerate() {
        let parameter = match name {
            None => index,
            Some(name) => inputs.iter().position(|declared| *declared == name)?,
        };
        if order.get(parameter)?.is_some() {
            return None;
        }
        order[parameter] = Some(index);
    }
    let first_default = parameters - proc.pronargdefaults as usize;
    let complete = order.iter().enumerate().all(|(index, source)| source.is_some() || index >= first_default);
    complete.then_some(order)
}

/// Determines how a call is printed. The analyzed tree contains default arguments as if they were written. For a call
/// that uses defaults, the result therefore records which arguments were really written.
pub(crate) fn call_form(call: &redoubt_sql::tree::FuncCall, found: &FunctionMatch) -> CallForm {
    match &found.arg_index_by_param {
        Some(order) => {
            let mut places: Vec<usize> = (0..order.len()).filter(|param| order[*param].is_some()).collect();
            places.sort_by_key(|index| order[*index]);
            let names = call.args.iter().map(|arg| arg.name.as_ref().map(|name| name.name.clone()));
            CallForm::Named(places.into_iter().zip(names).collect())
        }
        _ if call.sql_syntax => CallForm::SqlSyntax,
        // Defaults supply the rest.
        None if call.args.len() < found.proc.pronargs as usize => {
            CallForm::Named((0..call.args.len()).map(|at| (at, None)).collect())
        }
        _ => CallForm::Function,
    }
}

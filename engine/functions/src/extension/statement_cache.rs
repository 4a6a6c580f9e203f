//! State that functions cache between calls within one statement, like PostgreSQL's `fn_extra`.

use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;

/// A per-statement cache that holds at most one value of each Rust type.
#[derive(Default)]
pub struct StatementCache(RefCell<Vec<Rc<dyn Any>>>);

/// Returns the current statement's cached value of type `T`, creating it on first use. Outside a statement, returns a
/// new value each time.
pub fn cached_for_statement<T: Any + Default>(env: &dyn crate::Env) -> Rc<T> {
    let Some(cache) = env.statement_cache() else { return Rc::default() };
    let mut values = cache.0.borrow_mut();
    values.iter().find_map(|value| value.clone().downcast().ok()).unwrap_or_else(|| {
        let new = Rc::<T>::default();
        values.push(new.clone());
        new
    })
}

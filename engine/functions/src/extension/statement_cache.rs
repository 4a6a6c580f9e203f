//! What functions keep between their calls in one statement, as in PostgreSQL's `fn_extra`.

use std::any::Any;
use std::cell::RefCell;
use std::rc::Rc;

/// One value of each type.
#[derive(Default)]
pub struct StatementCache(RefCell<Vec<Rc<dyn Any>>>);

/// The statement's value of a type; a new one outside of statements.
pub fn cached<T: Any + Default>(env: &dyn crate::Env) -> Rc<T> {
    let Some(cache) = env.statement_cache() else { return Rc::default() };
    let mut values = cache.0.borrow_mut();
    values.iter().find_map(|value| value.clone().downcast().ok()).unwrap_or_else(|| {
        let new = Rc::<T>::default();
        values.push(new.clone());
        new
    })
}

//! A `Box` for the child nodes of trees that may be so deep that cloning or dropping them recursively would overflow
//! the stack.

/// A box whose `Clone` and `Drop` grow the stack as needed. It is empty only while it is being dropped or consumed.
#[derive(Debug)]
pub(crate) struct StackSafeBox<T>(Option<Box<T>>);

impl<T> StackSafeBox<T> {
    pub(crate) fn into_inner(mut self) -> T {
        *self.0.take().expect("an operand is taken once")
    }
}

impl<T> From<T> for StackSafeBox<T> {
    fn from(value: T) -> Self {
        Self(Some(Box::new(value)))
    }
}

impl<T> std::ops::Deref for StackSafeBox<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("an operand has its value")
    }
}

impl<T: Clone> Clone for StackSafeBox<T> {
    #[recursive::recursive]
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Drop for StackSafeBox<T> {
    #[recursive::recursive]
    fn drop(&mut self) {
        self.0 = None;
    }
}

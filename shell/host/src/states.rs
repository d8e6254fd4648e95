//! The state that features keep between requests, by its type.

use parking_lot::Mutex;
use std::any::{Any, TypeId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A store with one value of each type. A feature's handlers and its service meet here, so no lower layer has to name that state.
#[derive(Default)]
pub struct States(Mutex<BTreeMap<TypeId, Arc<dyn Any + Send + Sync>>>);

impl States {
    /// Returns the value of a type, which begins as its default.
    pub fn get<T: Default + Send + Sync + 'static>(&self) -> Arc<T> {
        self.get_or(T::default)
    }

    /// Returns the value of a type, which begins as `first`. That function must not use these states.
    pub fn get_or<T: Send + Sync + 'static>(&self, first: impl FnOnce() -> T) -> Arc<T> {
        let state = self.0.lock().entry(TypeId::of::<T>()).or_insert_with(|| Arc::new(first())).clone();
        state.downcast().expect("each value is stored under its own type")
    }
}

//! The queue in which the data thread's tasks collect inputs until the main loop takes them as one burst. The
//! producers bound its size: each connection adds a few buffers before it checks whether it may
//! continue.

use holdfast_engine::Input;
use std::cell::{Cell, RefCell};
use std::task::{Poll, Waker};

/// Engine inputs that await the main loop.
#[derive(Default)]
pub struct Inbox {
    inputs: RefCell<Vec<Input>>,
    sleeper: Cell<Option<Waker>>,
    woken: Cell<bool>,
}

impl Inbox {
    /// Adds an input and wakes the main loop.
    pub fn put(&self, input: Input) {
        self.inputs.borrow_mut().push(input);
        self.wake_sleeper();
    }
    /// Wakes the main loop without adding an input.
    pub fn wake(&self) {
        self.woken.set(true);
        self.wake_sleeper();
    }
    /// Returns true if `wake` was called since the last call to this method.
    pub fn take_woken(&self) -> bool {
        self.woken.replace(false)
    }
    /// Moves all queued inputs to `into`.
    pub fn take(&self, into: &mut Vec<Input>) {
        into.append(&mut self.inputs.borrow_mut());
    }
    /// Returns true if there is no queued input and no pending wake-up.
    pub fn is_empty(&self) -> bool {
        self.inputs.borrow().is_empty() && !self.woken.get()
    }
    /// Waits until the inbox is not empty. Returns immediately if it already has content.
    pub async fn filled(&self) {
        std::future::poll_fn(|context| {
            if !self.is_empty() {
                return Poll::Ready(());
            }
            self.sleeper.set(Some(context.waker().clone()));
            Poll::Pending
        })
        .await
    }
    fn wake_sleeper(&self) {
        if let Some(sleeper) = self.sleeper.take() {
            sleeper.wake();
        }
    }
}

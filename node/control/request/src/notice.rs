//! What a statement tells its client beside its result.

use std::sync::Arc;

use parking_lot::Mutex;

/// Further notices are dropped until the server has taken these.
const MAX_NOTICES: usize = 100;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Notice {
    pub is_warning: bool,
    pub message: String,
}

/// The notices that a session has not sent yet. Clones share them.
#[derive(Clone, Default)]
pub struct Notices(Arc<Mutex<Vec<Notice>>>);

impl Notices {
    pub fn add(&self, message: impl Into<String>) {
        self.push(Notice { is_warning: false, message: message.into() });
    }

    pub fn warn(&self, message: impl Into<String>) {
        self.push(Notice { is_warning: true, message: message.into() });
    }

    pub fn push(&self, notice: Notice) {
        let mut notices = self.0.lock();
        if notices.len() < MAX_NOTICES && !notices.contains(&notice) {
            notices.push(notice);
        }
    }

    pub fn take(&self) -> Vec<Notice> {
        std::mem::take(&mut self.0.lock())
    }
}

//! What a request has, whatever it asks for: its caller with rights and budgets, its settings and its meter, and the
//! answer or the problem in which it ends.

pub mod answer;
pub mod caller;
pub mod config;
pub mod encode;
pub mod meter;
pub mod notice;
pub mod problem;
pub mod settings;

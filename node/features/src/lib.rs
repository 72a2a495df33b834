//! Gives each dependency the same features in every build, so that it is compiled once. There is no code.
//!
//! Cargo enables only the features that the selected packages ask for. So `-p`, `--workspace` and `cargo install` would
//! each compile their own variant of `syn` or `tokio`, and of all above them. Every package of the workspace depends on
//! this one, which asks for all features. `cargo xtask features` checks that.
//!
//! Unlike a usual workspace-hack, it makes no package wait for dependencies that it does not use, and other workspaces
//! do not see it: Cargo's first resolver also counts dev-dependencies, and those of other platforms. Both can go once
//! `resolver.feature-unification` is stable.

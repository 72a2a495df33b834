//! End-to-end tests on the real Kubernetes cluster of `KUBECONFIG`, with Raftduck's operator and with databases that
//! are under load during the tests. `tests/e2e/run` creates the cluster, and sets `E2E_CLUSTER` to its kind.

pub mod database;
pub mod operator;
pub mod process;
pub mod shell;
pub mod wait;

//! Default requests and memory limits. Without a limit, each process would size itself by its whole node.
//!
//! Only clusters that were created with the defaults have them. Others may need more memory than they allow.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use super::Builder;
use super::labels::Component;
use crate::quantity::{Bytes, is_less};

const CPU: &str = "cpu";
const MEMORY: &str = "memory";

/// Changing these restarts clusters. The requests let one fit a laptop's Kubernetes. There is no CPU limit, since
/// throttling delays heartbeats.
struct Defaults {
    cpu_request: &'static str,
    memory_request_mib: u64,
    memory_limit_mib: u64,
}

const WORKER: Defaults = Defaults { cpu_request: "100m", memory_request_mib: 512, memory_limit_mib: 4_096 };
const GATEWAY: Defaults = Defaults { cpu_request: "50m", memory_request_mib: 256, memory_limit_mib: 2_048 };

impl Builder<'_> {
    pub(super) fn resources(&self, component: Component) -> ResourceRequirements {
        let (workers, control) = (&self.cluster.workers, &self.cluster.control);
        let (defaults, spec, duckdb) = match component {
            Component::Worker => (WORKER, &workers.resources, workers.memory),
            Component::Control => (GATEWAY, &control.resources, control.memory),
        };
        if self.context.default_resources { defaults.complete(spec.clone(), duckdb) } else { spec.clone() }
    }
}

impl Defaults {
    /// Adds what `spec` leaves open. Where it has a limit, Kubernetes takes that as the default request.
    fn complete(&self, spec: ResourceRequirements, duckdb: Option<Bytes>) -> ResourceRequirements {
        let (mut requests, mut limits) = (spec.requests.unwrap_or_default(), spec.limits.unwrap_or_default());
        if !limits.contains_key(CPU) {
            requests.entry(CPU.to_owned()).or_insert_with(|| Quantity(self.cpu_request.to_owned()));
        }
        limits.entry(MEMORY.to_owned()).or_insert_with(|| {
            let duckdb = duckdb.map_or(0, Bytes::mebibytes);
            let request = requests.entry(MEMORY.to_owned()).or_insert(mebibytes(self.memory_request_mib.max(duckdb)));
            // DuckDB has a quarter of a process' memory, and Kubernetes rejects a limit below the request.
            let limit = mebibytes(self.memory_limit_mib.max(4 * duckdb));
            if is_less(&request.0, &limit.0) { limit } else { request.clone() }
        });
        let some = |amounts: BTreeMap<String, Quantity>| (!amounts.is_empty()).then_some(amounts);
        ResourceRequirements { requests: some(requests), limits: some(limits), claims: spec.claims }
    }
}

fn mebibytes(count: u64) -> Quantity {
    Quantity(format!("{count}Mi"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn defaults_never_contradict_the_spec() {
        let with =
            |request, limit| json!({"requests": {"cpu": "100m", "memory": request}, "limits": {"memory": limit}});
        let limited = json!({"limits": {"cpu": "50m", "memory": "300Mi"}});
        for (spec, duckdb, wanted) in [
            (json!({}), None, with("512Mi", "4096Mi")),
            (json!({}), Some("8Gi"), with("8192Mi", "32768Mi")),
            (json!({"requests": {"memory": "1Gi"}}), None, with("1Gi", "4096Mi")),
            (json!({"requests": {"memory": "64e9"}}), None, with("64e9", "64e9")),
            (limited.clone(), None, limited),
        ] {
            let completed =
                WORKER.complete(serde_json::from_value(spec).unwrap(), duckdb.map(|text| text.parse().unwrap()));
            assert_eq!(json!(completed), wanted);
        }
    }
}

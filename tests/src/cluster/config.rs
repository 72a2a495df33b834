//! The configuration of a test cluster.

#[derive(Clone, Copy, Debug)]
pub struct ClusterConfig {
    /// The number of workers. With three or fewer, each has a replica of every partition.
    pub workers: u16,
    pub partitions: u32,
    pub controls: u16,
    /// Traffic to workers can be cut and delayed (`Cluster::network`), and clocks can be wrong
    /// (`Cluster::shift_clock`).
    pub fault_injection: bool,
    /// Each gateway's memory, such as `2GiB`.
    pub control_memory: &'static str,
    pub worker_memory: &'static str,
    /// Additional arguments for every worker.
    pub worker_flags: &'static [&'static str],
    /// Additional arguments for every gateway.
    pub control_flags: &'static [&'static str],
    /// The `--apply-delay` and `--apply-bytes` of each worker in turn. If empty, all have the defaults.
    pub apply_settings: &'static [(&'static str, &'static str)],
}

impl ClusterConfig {
    /// The first worker holds no committed rows back before it applies them, the second does so as by default, and the
    /// third holds many for long. Further ones are limited only by the bytes.
    pub const MIXED_APPLY_SETTINGS: &[(&str, &str)] =
        &[("0ms", "4MiB"), ("50ms", "4MiB"), ("2s", "32MiB"), ("10s", "16KiB"), ("2s", "0")];
}

impl Default for ClusterConfig {
    fn default() -> Self {
        // Little memory, so that excessive use is noticed.
        Self {
            workers: 3,
            partitions: 12,
            controls: 1,
            fault_injection: false,
            control_memory: "512MiB",
            worker_memory: "512MiB",
            worker_flags: &[],
            control_flags: &[],
            apply_settings: &[],
        }
    }
}

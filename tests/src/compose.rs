//! Runs the services of compose.yaml as plain processes, without a container engine: with the same commands,
//! environment variables and volumes.

use std::fs;
use std::thread;

use anyhow::{Context, Result, bail};
use raftduck_wire::client::{Client, ClientConfig};
use serde_yaml::Value;
use tempfile::TempDir;

use crate::cluster::TIMEOUT;
use crate::launch::{TOKEN, binary};
use crate::process::{self, CommandLine, Process};
use crate::{port, wait};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../compose.yaml");
/// The folder of the volumes in every container.
const VOLUMES: &str = "/var/lib";
/// The common prefix of the file's ports: 8080 is the gateway's, 8081 the first worker's.
const PORTS: &str = "808";

/// The services of compose.yaml, and the volumes, which outlive the containers.
#[derive(Debug)]
pub struct Compose {
    services: Value,
    /// The gateway's port. The workers' ports follow it.
    port: u16,
    volumes: TempDir,
}

/// The processes that `docker compose up` would start. Dropping it ends all of them.
#[derive(Debug)]
pub struct RunningServices {
    workers: Vec<Process>,
    control: Process,
    pub client: Client,
}

impl Compose {
    /// Reads compose.yaml, and creates empty volumes.
    pub fn read() -> Result<Self> {
        let volumes = tempfile::tempdir().context("making the volumes")?;
        for name in ["raftduck", "raftduck-spill"] {
            fs::create_dir(volumes.path().join(name)).context("making a volume")?;
        }
        // A multiple of ten, so that the nine ports after it have the same prefix.
        let port = port::free_block(19)?.next_multiple_of(10);
        let folder = volumes.path().to_string_lossy();
        let text = fs::read_to_string(FILE).context("reading compose.yaml")?;
        // Ports are replaced before the folder is inserted, because its name may contain the same digits.
        let text = text.replace("0.0.0.0", "127.0.0.1").replace(PORTS, &(port / 10).to_string());
        let sql = port::free_block(2)?;
        let text = text.replace(":8180", &format!(":{sql}")).replace(":8181", &format!(":{}", sql + 1));
        let text = text.replace("/tmp/port", &format!("{folder}/port")).replace(VOLUMES, &folder);
        let mut file: Value = serde_yaml::from_str(&interpolated(&text)).context("parsing compose.yaml")?;
        file.apply_merge().context("merging compose.yaml's mappings")?;
        let services = file.get("services").cloned().context("compose.yaml has no services")?;
        Ok(Self { services, port, volumes })
    }

    /// The address of a worker, numbered from 1.
    pub fn worker(&self, number: u16) -> String {
        format!("127.0.0.1:{}", self.port + number)
    }

    /// Whether the gateway has a volume for what exceeds its memory. Its `/tmp` is in memory.
    pub fn can_spill(&self) -> Result<bool> {
        let control = self.services.get("control").context("there is no gateway")?;
        let (command, volumes) = (texts(control.get("command"))?, texts(control.get("volumes"))?);
        let folder = command.iter().skip_while(|word| *word != "--spill-folder").nth(1);
        // A volume that is only read has a third part.
        let is_it =
            |volume: &String| volume.split_once(':').is_some_and(|(_, at)| Some(at) == folder.map(String::as_str));
        Ok(volumes.iter().any(is_it))
    }

    /// The content of an exported file. None until the export is complete.
    pub fn exported(&self, name: &str) -> Option<String> {
        fs::read_to_string(self.volumes.path().join("raftduck-exports").join(name)).ok()
    }

    /// Does what `docker compose up --scale worker=WORKERS` does with new containers.
    pub async fn up(&self, workers: u16) -> Result<RunningServices> {
        let folder = self.volumes.path();
        let workers = (1..=workers).map(|number| Process::start(self.line("worker", number)?, folder));
        let workers = workers.collect::<Result<Vec<_>>>()?;
        // It may fail if the cluster exists already. Compose continues in that case too.
        let (status, output) = process::run(self.line("bootstrap", 1)?, folder, TIMEOUT * 2)?;
        let control = Process::start(self.line("control", 1)?, folder)?;
        let config = ClientConfig { token: Some(TOKEN.to_owned()), ..ClientConfig::default() };
        let client = Client::new(&format!("http://127.0.0.1:{}", self.port), config)?;
        let healthy = async || client.health().await.ok().filter(|health| health.status == "healthy");
        let healthy = wait::until("control is healthy", TIMEOUT, healthy).await;
        healthy.with_context(|| format!("bootstrap ended with {status}:\n{output}\n{}", control.log_tail(30)))?;
        Ok(RunningServices { workers, control, client })
    }

    fn line(&self, service: &str, number: u16) -> Result<CommandLine> {
        let of = self.services.get(service).with_context(|| format!("there is no service {service}"))?;
        let program = binary()?;
        let folder = program.parent().context("the program is in no folder")?.display();
        let mut words = texts(of.get("entrypoint"))?;
        if words.is_empty() {
            words.push(program.to_string_lossy().into_owned());
        }
        words.extend(texts(of.get("command"))?);
        let mut environment = vec![("PATH".to_owned(), format!("{folder}:{}", std::env::var("PATH")?))];
        if service == "control" {
            // The image's default address, for which the service has no flag.
            environment.push(("RAFTDUCK_LISTEN".to_owned(), format!("127.0.0.1:{}", self.port)));
        }
        for (name, value) in of.get("environment").and_then(Value::as_mapping).into_iter().flatten() {
            environment.push((text(name)?, text(value)?));
        }
        let name = format!("{service}-{number}");
        Ok(CommandLine { name, program: words.remove(0).into(), arguments: words, environment })
    }
}

impl RunningServices {
    /// Does what `docker compose down` does: stops the gateway first, then all workers at once.
    pub fn down(mut self) -> Result<()> {
        self.control.terminate()?;
        thread::scope(|scope| {
            let ends: Vec<_> = self.workers.iter_mut().map(|worker| scope.spawn(move || worker.terminate())).collect();
            ends.into_iter().try_for_each(|end| end.join().unwrap_or_else(|_| bail!("a thread panicked")))
        })
    }
}

/// A list of strings. Empty if there is no value.
fn texts(value: Option<&Value>) -> Result<Vec<String>> {
    value.and_then(Value::as_sequence).into_iter().flatten().map(text).collect()
}

fn text(value: &Value) -> Result<String> {
    value.as_str().map(str::to_owned).with_context(|| format!("{value:?} is no text"))
}

/// Interpolates like compose without any variables set: `${NAME:-default}` becomes the default, and `$$` a dollar sign.
fn interpolated(text: &str) -> String {
    let mut parts = text.split("${");
    let mut whole = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (variable, rest) = part.split_once('}').unwrap_or((part, ""));
        whole.push_str(variable.split_once(":-").map_or("", |(_, default)| default));
        whole.push_str(rest);
    }
    whole.replace("$$", "$")
}

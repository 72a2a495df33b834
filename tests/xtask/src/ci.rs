//! All checks that must pass, as `.ci/run` runs them.
//!
//! A step is a task of this program, in a process of its own. On GitHub, the same tasks are jobs. Steps run in three
//! lanes at once, one after the other in each: the main lane has the steps that depend on timing, the side lane those
//! that mostly wait, and the background lane those that only compute. The latter have the lowest priority, so they use
//! what the others leave. A step waits for the steps that it names. A step that fails or cannot run on this machine
//! lets the others go on, unless it is the build. The last line of the output names all such steps.
//!
//! The table at the end lists each step that did not run, with the reason.

use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};

use crate::run::root;

mod process;
mod sources;
mod steps;

use process::{Outcome, StepProcess};
use sources::Sources;
use steps::{STEPS, Step, When};

/// Steps in different lanes run at the same time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Lane {
    Main,
    Side,
    Background,
}

/// The state of a step.
enum State {
    /// With its sources, if it runs only when they change.
    Waiting(Option<Sources>),
    Running(StepProcess, Option<Sources>),
    Passed {
        time: Duration,
        cpu: Duration,
    },
    /// It is left out on purpose.
    Skipped(&'static str),
    /// The machine lacks something.
    NotRun(&'static str),
    Failed,
}

impl State {
    fn is_open(&self) -> bool {
        matches!(self, Self::Waiting(_) | Self::Running(..))
    }
}

/// Runs the usual steps, all, or only those named, and prints how long each took compared to its budget.
pub(crate) fn run(only: &[String], skip: &[String], all: bool) -> Result<()> {
    if let Some(unknown) = only.iter().chain(skip).find(|name| STEPS.iter().all(|step| step.name != name.as_str())) {
        let names: Vec<_> = STEPS.iter().map(|step| step.name).collect();
        bail!("there is no step `{unknown}`; there are {}", names.join(", "));
    }
    let started = Instant::now();
    let chosen = STEPS.iter().filter(|step| only.is_empty() || only.iter().any(|name| name == step.name));
    let is_forced = all || !only.is_empty();
    let with_state = |step| Ok((step, initial_state(step, skip, is_forced)?));
    let mut steps = chosen.map(with_state).collect::<Result<Vec<(&Step, State)>>>()?;
    while steps.iter().any(|(_, state)| state.is_open()) {
        for place in 0..steps.len() {
            if can_start(&steps, place) {
                let (step, state) = &mut steps[place];
                let State::Waiting(sources) = state else { continue };
                *state = start(step, sources.take())?;
            }
        }
        std::thread::sleep(process::POLL_INTERVAL);
        update_states(&mut steps)?;
        if steps.iter().any(|(step, state)| step.name == "build" && matches!(state, State::Failed)) {
            break;
        }
    }
    for (_, state) in &mut steps {
        if let State::Running(process, _) = state {
            process.terminate();
        }
    }
    print_table(&steps, started);
    let failed = steps.iter().filter(|(_, state)| matches!(state, State::Failed));
    let tasks: Vec<_> = failed.map(|(step, _)| format!("cargo xtask {}", step.task)).collect();
    ensure!(tasks.is_empty(), "CI FAILED: {}", tasks.join("; "));
    ensure_all_ran(&steps)
}

fn initial_state(step: &Step, skip: &[String], is_forced: bool) -> Result<State> {
    Ok(match step.when {
        _ if skip.iter().any(|name| name == step.name) => State::Skipped("left out by --skip"),
        When::Extended if !is_forced => State::Skipped("needs --all"),
        When::Always | When::Extended => State::Waiting(None),
        When::Changed(paths) => match Sources::read(step.name, &root(), paths)? {
            sources if sources.have_passed() && !is_forced => State::Skipped("its sources are as when it last passed"),
            sources => State::Waiting(Some(sources)),
        },
    })
}

fn ensure_all_ran(steps: &[(&Step, State)]) -> Result<()> {
    let not_run = steps.iter().filter(|(_, state)| matches!(state, State::NotRun(_)));
    let names = not_run.map(|(step, _)| step.name).collect::<Vec<_>>().join(",");
    ensure!(names.is_empty(), "CI FAILED: {names} cannot run here; to do without, add --skip {names}");
    Ok(())
}

/// Whether a step can start: all earlier steps of its lane, and the steps that it names, have ended.
fn can_start(steps: &[(&Step, State)], place: usize) -> bool {
    let (step, state) = &steps[place];
    matches!(state, State::Waiting(_))
        && !steps[..place].iter().any(|(other, state)| other.lane == step.lane && state.is_open())
        && !steps.iter().any(|(other, state)| step.after.contains(&other.name) && state.is_open())
}

fn start(step: &'static Step, sources: Option<Sources>) -> Result<State> {
    match (step.obstacle)() {
        None => Ok(State::Running(StepProcess::start(step)?, sources)),
        Some(reason) => {
            println!("\n== {} NOT RUN: {reason}", step.name);
            Ok(State::NotRun(reason))
        }
    }
}

/// Records and prints the outcomes of the steps that have ended.
fn update_states(steps: &mut [(&'static Step, State)]) -> Result<()> {
    for (step, state) in steps {
        let State::Running(process, sources) = state else { continue };
        let Some(outcome) = process.poll()? else { continue };
        process.print_output()?;
        if let Some(sources) = sources {
            sources.record(matches!(outcome, Outcome::Passed { .. }))?;
        }
        match outcome {
            Outcome::Passed { time, cpu } => *state = State::Passed { time, cpu },
            Outcome::Failed(reason) => {
                *state = State::Failed;
                println!("== {} FAILED: {reason}", step.name);
            }
        }
    }
    Ok(())
}

fn print_table(steps: &[(&Step, State)], started: Instant) {
    println!("\n{:<12} {:>8} {:>9}   budget", "step", "time", "CPU time");
    for (Step { name, budget, .. }, state) in steps {
        match state {
            State::Passed { time, cpu } => {
                let over = if time.as_secs() > budget.fresh * 60 { "   OVER" } else { "" };
                let (time, cpu) = (time.as_secs(), cpu.as_secs());
                println!(
                    "{name:<12} {time:>6} s {cpu:>7} s   {} min used, {} min fresh{over}",
                    budget.used, budget.fresh
                );
            }
            State::Skipped(reason) | State::NotRun(reason) => println!("{name:<12} NOT RUN: {reason}"),
            State::Failed => println!("{name:<12} FAILED"),
            State::Waiting(_) | State::Running(..) => println!("{name:<12} did not end"),
        }
    }
    println!("total {} s", started.elapsed().as_secs());
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::Task;

    #[test]
    fn a_step_that_cannot_run_fails_the_run_unless_it_was_left_out() {
        assert!(ensure_all_ran(&[(&STEPS[0], State::Skipped("left out"))]).is_ok());
        let error = ensure_all_ran(&[(&STEPS[0], State::NotRun("no tool"))]).unwrap_err();
        assert!(error.to_string().ends_with("--skip fmt"), "{error}");
    }

    #[test]
    fn the_sources_of_all_steps_exist() {
        for step in STEPS {
            assert!(matches!(initial_state(step, &[], true).unwrap(), State::Waiting(_)), "{}", step.name);
        }
    }

    #[test]
    fn every_step_is_a_task_and_waits_only_for_earlier_steps() {
        for (place, step) in STEPS.iter().enumerate() {
            assert!(Task::try_parse_from(["xtask"].into_iter().chain(step.task.split(' '))).is_ok(), "{}", step.task);
            let is_earlier = |name: &&str| STEPS[..place].iter().any(|earlier| earlier.name == *name);
            assert!(step.after.iter().all(is_earlier), "{}", step.name);
        }
    }
}

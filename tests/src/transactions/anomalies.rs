//! Finds Adya's anomalies in a history of transactions that append to lists and read them. The lists show in which order
//! the appends took effect, as in Kingsbury and Alvaro's Elle.

use std::collections::{BTreeMap, BTreeSet, HashMap};

#[derive(Clone, Debug)]
pub(super) enum Step {
    /// No two appends have the same number.
    Append {
        list: u32,
        number: i32,
    },
    Read {
        list: u32,
        numbers: Vec<i32>,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Committed,
    Aborted,
    Unknown,
}

#[derive(Clone, Debug)]
pub(super) struct Transaction {
    pub steps: Vec<Step>,
    pub outcome: Outcome,
}

/// From each transaction to those that have to follow it.
type Graph = BTreeMap<usize, BTreeSet<usize>>;

/// Describes each anomaly that snapshot isolation forbids. `last` has the lists after all transactions have ended.
pub(super) fn find(history: &[Transaction], last: &BTreeMap<u32, Vec<i32>>) -> Vec<String> {
    let (mut found, mut writers) = (Vec::new(), HashMap::new());
    let mut has_committed: Vec<bool> = history.iter().map(|one| one.outcome == Outcome::Committed).collect();
    for (place, transaction) in history.iter().enumerate() {
        let mut counts = BTreeSet::new();
        for step in &transaction.steps {
            let Step::Append { list, number } = step else { continue };
            writers.insert(*number, place);
            counts.insert(last[list].iter().filter(|stored| *stored == number).count());
        }
        match (transaction.outcome, Vec::from_iter(counts).as_slice()) {
            (_, []) | (Outcome::Committed, [1]) | (Outcome::Aborted | Outcome::Unknown, [0]) => {}
            (Outcome::Unknown, [1]) => has_committed[place] = true,
            (_, counts) => found.push(format!("appends are stored {counts:?} times: {transaction:?}")),
        }
    }
    let (mut dependencies, mut anti_dependencies) = (Graph::new(), Vec::new());
    let mut depend = |before: usize, after: usize| {
        if before != after {
            dependencies.entry(before).or_default().insert(after);
        }
    };
    for pair in last.values().flat_map(|numbers| numbers.windows(2)) {
        depend(writers[&pair[0]], writers[&pair[1]]);
    }
    for (reader, transaction) in history.iter().enumerate().filter(|(place, _)| has_committed[*place]) {
        for step in &transaction.steps {
            let Step::Read { list, numbers } = step else { continue };
            let Some(later) = last[list].strip_prefix(numbers.as_slice()) else {
                found.push(format!("G1a, a read of what was not committed in this order: {transaction:?}"));
                continue;
            };
            let (writer, next) = (numbers.last().map(|it| writers[it]), later.first().map(|it| writers[it]));
            if writer == next && writer.is_some_and(|writer| writer != reader) {
                found.push(format!("G1b, a read of an intermediate state: {transaction:?}"));
            }
            writer.inspect(|writer| depend(*writer, reader));
            anti_dependencies.extend(next.filter(|next| *next != reader).map(|next| (reader, next)));
        }
    }
    if let Some(place) = dependencies.keys().find(|place| reaches(&dependencies, **place, **place)) {
        found.push(format!("G0 or G1c, a cycle of writes and reads: {:?}", history[*place]));
    }
    for (reader, writer) in
        anti_dependencies.into_iter().filter(|(reader, writer)| reaches(&dependencies, *writer, *reader))
    {
        found.push(format!("G-single: {:?} depends on {:?}, and misses it", history[reader], history[writer]));
    }
    found
}

fn reaches(graph: &Graph, from: usize, to: usize) -> bool {
    let (mut seen, mut left) = (BTreeSet::new(), vec![from]);
    while let Some(place) = left.pop() {
        left.extend(graph.get(&place).into_iter().flatten().filter(|next| seen.insert(**next)));
    }
    seen.contains(&to)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn anomalies(steps: [Vec<Step>; 2], last: [&[i32]; 2]) -> Vec<String> {
        let history = steps.map(|steps| Transaction { steps, outcome: Outcome::Committed });
        let found = find(&history, &(0..).zip(last.map(<[i32]>::to_vec)).collect());
        found.iter().filter_map(|text| Some(text.split([',', ':']).next()?.to_owned())).collect()
    }

    #[test]
    fn each_anomaly_is_found_and_write_skew_is_accepted() {
        let append = |list, number| Step::Append { list, number };
        let read = |list, numbers: &[i32]| Step::Read { list, numbers: numbers.to_vec() };
        let both = || vec![append(0, 1), append(1, 2)];
        assert_eq!(anomalies([both(), vec![append(0, 3), append(1, 4)]], [&[1, 3], &[4, 2]]), ["G0 or G1c"]);
        assert_eq!(anomalies([both(), vec![read(0, &[9])]], [&[1], &[2]]), ["G1a"]);
        assert_eq!(
            anomalies([vec![append(0, 1), append(0, 2)], vec![read(0, &[1])]], [&[1, 2], &[]]),
            ["G1b", "G-single"]
        );
        assert_eq!(anomalies([both(), vec![read(0, &[1]), read(1, &[])]], [&[1], &[2]]), ["G-single"]);
        assert_eq!(anomalies([both(), vec![]], [&[1], &[]]), ["appends are stored [0"]);
        let skew = [vec![read(0, &[]), append(1, 1)], vec![read(1, &[]), append(0, 2)]];
        assert_eq!(anomalies(skew, [&[2], &[1]]), [""; 0]);
    }
}

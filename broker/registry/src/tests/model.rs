//! Three brokers get concurrent requests, while answers get lost, the log is compacted, and brokers restart. Their
//! answers must be those of a plain model. `MILLSTREAM_SEED=SEED` runs one seed.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};

use super::{Client, MemoryLog, record};

const SUBJECTS: [&str; 3] = ["a", "b", "c"];
const SCHEMAS: u64 = 8;

#[derive(Debug, Clone, Copy)]
enum Step {
    Register(u64),
    DeleteVersion(u64, bool),
    DeleteSubject(bool),
}

#[derive(Default)]
struct Model {
    /// The versions of each subject: the id, and true if it is live.
    subjects: [BTreeMap<u64, (u64, bool)>; 3],
    /// The schema of each id that was ever given out.
    ids: BTreeMap<u64, u64>,
}

fn step(dice: &mut StdRng) -> Step {
    match dice.random_range(0..10) {
        0..4 => Step::Register(dice.random_range(0..SCHEMAS)),
        4..7 => Step::DeleteVersion(dice.random_range(1..4), dice.random()),
        _ => Step::DeleteSubject(dice.random()),
    }
}

async fn send(client: &Client, subject: &str, step: Step) -> Result<Value, u64> {
    let (line, body) = match step {
        Step::Register(schema) => {
            (format!("POST /subjects/{subject}/versions"), record(&[&format!("f{schema}?")]))
        }
        Step::DeleteVersion(number, hard) => {
            (format!("DELETE /subjects/{subject}/versions/{number}?permanent={hard}"), Value::Null)
        }
        Step::DeleteSubject(hard) => (format!("DELETE /subjects/{subject}?permanent={hard}"), Value::Null),
    };
    client.send(&line, body).await
}

impl Model {
    fn ids_in_use(&self) -> Vec<u64> {
        self.subjects.iter().flat_map(BTreeMap::values).map(|(id, _)| *id).collect()
    }

    /// `retired` has the ids that no version had when the round began.
    fn check(&mut self, subject: usize, step: Step, answer: Result<Value, u64>, retired: &[u64]) {
        let versions = &mut self.subjects[subject];
        let live: Vec<u64> = versions.iter().filter(|(_, of)| of.1).map(|(number, _)| *number).collect();
        let expected = match step {
            Step::Register(schema) => {
                let answer = answer.unwrap();
                let id = answer["id"].as_u64().unwrap();
                assert_eq!(*self.ids.entry(id).or_insert(schema), schema, "id {id} has two schemas");
                assert!(!retired.contains(&id), "id {id} was deleted");
                let known = live.into_iter().find(|number| self.ids[&versions[number].0] == schema);
                let number = known.unwrap_or(versions.keys().last().map_or(1, |last| last + 1));
                assert_eq!(answer["version"], number);
                versions.insert(number, (id, true));
                return;
            }
            _ if versions.is_empty() => Err(40401),
            Step::DeleteVersion(number, hard) => match (versions.get(&number).copied(), hard) {
                (None, _) => Err(40402),
                (Some((_, true)), true) => Err(40407),
                (Some((_, false)), false) => Err(40406),
                (Some((id, true)), false) => Ok(versions.insert(number, (id, false))).map(|_| json!(number)),
                (Some(_), true) => Ok(versions.remove(&number)).map(|_| json!(number)),
            },
            Step::DeleteSubject(false) if live.is_empty() => Err(40404),
            Step::DeleteSubject(false) => {
                versions.values_mut().for_each(|version| version.1 = false);
                Ok(json!(live))
            }
            Step::DeleteSubject(true) if !live.is_empty() => Err(40405),
            Step::DeleteSubject(true) => Ok(json!(std::mem::take(versions).into_keys().collect::<Vec<_>>())),
        };
        assert_eq!(answer, expected, "{step:?}");
    }

    async fn compare(&self, client: &Client) {
        let listed = client.send("GET /schemas?deleted=true", Value::Null).await.unwrap();
        let row = |of: &Value| json!([of["subject"], of["version"], of["id"], of["deleted"] != true]);
        let expected = SUBJECTS.iter().zip(&self.subjects).flat_map(|(subject, versions)| {
            versions.iter().map(move |(number, (id, is_live))| json!([subject, number, id, is_live]))
        });
        assert_eq!(
            listed.as_array().unwrap().iter().map(row).collect::<Vec<_>>(),
            expected.collect::<Vec<_>>()
        );
        let by_schema: BTreeMap<u64, u64> = self.ids_in_use().iter().map(|id| (self.ids[id], *id)).collect();
        assert!(self.ids_in_use().iter().all(|id| by_schema[&self.ids[id]] == *id), "a schema has two ids");
    }
}

/// Returns the number of conflicts between the brokers.
async fn run(seed: u64) -> usize {
    let (mut dice, log) = (StdRng::seed_from_u64(seed), MemoryLog::with_faults(seed));
    let (mut brokers, mut model) = ([(); 3].map(|()| Client::of(&log)), Model::default());
    for _ in 0..60 {
        let in_use = model.ids_in_use();
        let retired: Vec<u64> = model.ids.keys().copied().filter(|id| !in_use.contains(id)).collect();
        let steps = SUBJECTS.map(|subject| (dice.random_range(0..3), subject, step(&mut dice)));
        let answers =
            join_all(steps.iter().map(|(at, subject, step)| send(&brokers[*at], subject, *step))).await;
        for (subject, answer) in answers.into_iter().enumerate() {
            model.check(subject, steps[subject].2, answer, &retired);
        }
        if dice.random_ratio(1, 2) {
            log.compact();
        }
        if dice.random_ratio(1, 3) {
            brokers[dice.random_range(0..3)] = Client::of(&log);
        }
        model.compare(&brokers[dice.random_range(0..3)]).await;
    }
    log.contents().conflicts
}

#[tokio::test(start_paused = true)]
async fn brokers_answer_like_one_registry() {
    let seeds = std::env::var("MILLSTREAM_SEED").map_or(0..6, |seed| {
        let seed: u64 = seed.parse().unwrap();
        seed..seed + 1
    });
    for seed in seeds {
        let conflicts = tokio::task::JoinSet::from_iter([run(seed)]).join_next().await.unwrap();
        assert!(conflicts.is_ok_and(|conflicts| conflicts > 0), "MILLSTREAM_SEED={seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn known_ids_are_served_while_the_log_is_down() {
    let log = MemoryLog::default();
    let client = Client::of(&log);
    client.register("a", record(&[])).await.unwrap();
    log.contents().is_down = true;
    assert!(client.send("GET /schemas/ids/1", Value::Null).await.is_ok());
    client.check("GET /schemas/ids/2 -> !50001\nGET /associations/resources/-/a -> !404").await;
}

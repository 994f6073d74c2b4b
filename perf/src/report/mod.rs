//! The results of a command, and the directory that `--keep` fills with them:
//!
//! ```text
//! report.md      the machine, the goals and every case; rewritten after each case, so an interrupted run has it too
//! machine.json
//! raw/           numbers and histograms by case, and warming.json
//! plots/
//! ```

pub mod goals;
mod machine;
pub mod overview;
mod plots;
pub mod raw;
pub mod tables;

use crate::Result;
use crate::contest::Contest;
use crate::long_running::Warming;
use crate::results::{CaseResult, find};
use crate::scenarios::{Plot, Scenario};
use machine::Machine;
use std::fs;
use std::path::{Path, PathBuf};

const METHOD: &str = "\
Numbers are medians over the rounds, with the lowest and the highest in brackets. In each round every system runs
once, in a rotating order. Before each run, as much memory as it may touch is written and freed. Unless a table says
otherwise, the limit and Millstream (one shard) have one core and the client another. Apache Kafka has the cores named
above, keeps its process, and is paused while others run. It is warmed under each load until 20 s bring no rise of 3 %.

A limit is a bare server under the same client. Echo only responds; append also checks the CRC and appends with one
vectored write per round of events; sendfile sends a header and a range of a file. Latency counts from a request's due
time. CPU is that of the server's process with all its threads. A client marked (!) was busy nearly all the time, and
may have been the bottleneck. Unless a case says otherwise, the client sleeps when it has no work, and the arrivals of
an open loop are a Poisson process. The cost of a trivial system call, taken before each run, shows how busy the host
of a virtual machine is.

";

#[derive(Default)]
pub struct Report {
    /// Without their histograms, which would take gigabytes.
    pub results: Vec<CaseResult>,
    /// A section before the results.
    pub preface: String,
    /// `None` without `--keep`.
    directory: Option<PathBuf>,
    machine: String,
    warmings: String,
    /// By scenario: its tables, and the links to its plots.
    sections: Vec<[String; 2]>,
}

impl Report {
    /// A report in a new directory below `parent`.
    pub fn kept(parent: &Path, machine_name: Option<&str>, contest: &Contest) -> Result<Report> {
        let machine = Machine::this(contest);
        let slug = machine.slug(machine_name);
        let numbered = (2..).map(|number| parent.join(format!("{slug}-{number}")));
        let mut names = std::iter::once(parent.join(&slug)).chain(numbered);
        let directory = names
            .find(|path| !path.exists())
            .expect("the names do not end");
        fs::create_dir_all(directory.join("raw"))?;
        fs::create_dir_all(directory.join("plots"))?;
        fs::write(
            directory.join("machine.json"),
            serde_json::to_string_pretty(&machine)? + "\n",
        )?;
        Ok(Report {
            directory: Some(directory),
            machine: machine.markdown(contest),
            ..Report::default()
        })
    }

    pub fn begin(&mut self, scenario: &Scenario) {
        self.sections.push([
            format!("## {}: {}\n\n", scenario.name, scenario.title),
            String::new(),
        ]);
    }

    pub fn add(&mut self, scenario: &Scenario, mut result: CaseResult) -> Result<()> {
        let case = &result.case;
        if let Some(directory) = &self.directory {
            raw::write(&directory.join("raw"), &result)?;
            self.section()[0] += &format!(
                "### {}\n\n{}\n\n{}\n",
                case.name,
                case.title,
                tables::case(&result)
            );
            let has_load = result
                .systems
                .iter()
                .any(|runs| runs.outcomes().next().is_some());
            if has_load && (scenario.name == "goals" || case.is_open_loop()) {
                self.plot(
                    &case.name,
                    "latency",
                    "latency by percentile",
                    &plots::latency(&result),
                )?;
            }
            if has_load && scenario.plot == Plot::OverTime {
                self.plot(
                    &case.name,
                    "time",
                    "what happened when",
                    &plots::over_time(&result),
                )?;
            }
        }
        let runs = result.systems.iter_mut().flat_map(|runs| &mut runs.runs);
        runs.for_each(|run| run.outcome = None);
        self.results.push(result);
        self.write()
    }

    /// Ends a scenario, and records the warm-ups so far. `watched_load` is the title of their plot.
    pub fn end(
        &mut self,
        scenario: &Scenario,
        warmings: &[&Warming],
        watched_load: &str,
    ) -> Result<()> {
        let Some(directory) = self.directory.clone() else {
            return Ok(());
        };
        if let Plot::BySize(prefixes) = scenario.plot {
            for prefix in prefixes {
                let cases = scenario
                    .cases
                    .iter()
                    .filter(|case| case.name.starts_with(prefix));
                let results =
                    Vec::from_iter(cases.filter_map(|case| find(&self.results, &case.name)));
                if results.len() > 1 {
                    let svg = plots::by_size(&format!("{}: {prefix}", scenario.title), &results);
                    self.plot(prefix.trim_end_matches('x'), "size", "by size", &svg)?;
                }
            }
        }
        if !warmings.is_empty() {
            fs::write(
                directory.join("raw/warming.json"),
                serde_json::to_string(warmings)? + "\n",
            )?;
            self.warmings = format!(
                "## How the brokers were warmed\n\n{}\n",
                tables::warmings(warmings)
            );
        }
        if warmings.iter().any(|warming| warming.is_watched) {
            let file = "plots/since-start.svg";
            fs::write(
                directory.join(file),
                plots::since_start(watched_load, warmings),
            )?;
            self.warmings += &format!("![{watched_load}]({file})\n\n");
        }
        self.write()
    }

    /// Prints the directory, and fails if any run has failed.
    pub fn finish(&self) -> Result<()> {
        if let Some(directory) = &self.directory {
            println!("kept in {}", directory.display());
        }
        match self.failures()[..] {
            [] => Ok(()),
            ref all @ [first, ..] => {
                Err(format!("{} runs failed, the first: {first}", all.len()).into())
            }
        }
    }

    fn failures(&self) -> Vec<&String> {
        self.results
            .iter()
            .flat_map(|result| &result.failures)
            .collect()
    }

    fn section(&mut self) -> &mut [String; 2] {
        self.sections.last_mut().expect("a scenario has begun")
    }

    fn plot(&mut self, name: &str, kind: &str, caption: &str, svg: &str) -> Result<()> {
        let file = format!("plots/{name}-{kind}.svg");
        self.section()[1] += &format!("![{name}, {caption}]({file})\n\n");
        let directory = self
            .directory
            .as_ref()
            .expect("only a kept report has plots");
        Ok(fs::write(directory.join(file), svg)?)
    }

    fn write(&self) -> Result<()> {
        let Some(directory) = &self.directory else {
            return Ok(());
        };
        let mut text = String::from("# Millstream beside the machine's limit and Apache Kafka\n\n");
        text.extend([&self.machine, METHOD, &self.preface]);
        let verdicts = goals::judge(&self.results);
        if !verdicts.is_empty() {
            let met = verdicts.iter().filter(|verdict| verdict.is_met).count();
            text += &format!(
                "## Goals: {met} of {} met\n\n{}\n",
                verdicts.len(),
                goals::table(&verdicts)
            );
        }
        text.extend(
            overview::highlights(&self.results).map(|table| format!("## In short\n\n{table}\n")),
        );
        let failures = String::from_iter(
            self.failures()
                .iter()
                .map(|failure| format!("- {failure}\n")),
        );
        if !failures.is_empty() {
            text += &format!("## What failed\n\n{failures}\n");
        }
        text += &self.warmings;
        text += &self.sections.as_flattened().concat();
        Ok(fs::write(directory.join("report.md"), text)?)
    }
}

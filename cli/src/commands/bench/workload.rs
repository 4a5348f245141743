//! The names of workloads and distributions on the command line.

use clap::ValueEnum;

// The variants have no doc comments, because clap would then print all help in its long form.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, ValueEnum)]
pub enum Workload {
    Put,
    Get,
    #[default]
    Mixed,
    // The workloads of YCSB (Cooper et al., SoCC 2010).
    A,
    B,
    C,
    D,
    E,
    F,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Distribution {
    Uniform,
    Zipfian,
    Latest,
}

impl Workload {
    pub fn name(self) -> &'static str {
        match self {
            Workload::Put => "put",
            Workload::Get => "get",
            Workload::Mixed => "mixed",
            Workload::A => "a",
            Workload::B => "b",
            Workload::C => "c",
            Workload::D => "d",
            Workload::E => "e",
            Workload::F => "f",
        }
    }

    pub fn operations(self) -> starling_load::Workload {
        match self {
            Workload::Put => starling_load::Workload::PUT,
            Workload::Get => starling_load::Workload::GET,
            Workload::Mixed => starling_load::Workload::MIXED,
            Workload::A => starling_load::Workload::YCSB_A,
            Workload::B => starling_load::Workload::YCSB_B,
            Workload::C => starling_load::Workload::YCSB_C,
            Workload::D => starling_load::Workload::YCSB_D,
            Workload::E => starling_load::Workload::YCSB_E,
            Workload::F => starling_load::Workload::YCSB_F,
        }
    }

    pub fn default_distribution(self) -> Distribution {
        match self {
            Workload::Put | Workload::Get | Workload::Mixed => Distribution::Uniform,
            Workload::A | Workload::B | Workload::C | Workload::E | Workload::F => Distribution::Zipfian,
            Workload::D => Distribution::Latest,
        }
    }
}

impl Distribution {
    pub fn name(self) -> &'static str {
        match self {
            Distribution::Uniform => "uniform",
            Distribution::Zipfian => "zipfian",
            Distribution::Latest => "latest",
        }
    }

    pub fn of_keys(self) -> starling_load::Distribution {
        match self {
            Distribution::Uniform => starling_load::Distribution::Uniform,
            Distribution::Zipfian => starling_load::Distribution::Zipfian,
            Distribution::Latest => starling_load::Distribution::Latest,
        }
    }
}

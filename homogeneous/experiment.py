"""Compare policies that choose which node trains a model next: an agent and a schedule learn first, then all are
measured on the same episodes. Results: results/RUN/homogeneous/."""

from __future__ import annotations

import dataclasses
import importlib.util
from pathlib import Path
from typing import Any

from decentralized.homogeneous.agent import Agent, learn, load_agent
from decentralized.homogeneous.args import WalkConfig
from decentralized.homogeneous.paper import PaperAgent, teach
from decentralized.homogeneous.policies import ORACLES, POLICIES, Policy, chosen
from decentralized.homogeneous.policy_comparison import compared, measured, printed
from decentralized.homogeneous.report.plots import plot_walks
from decentralized.homogeneous.schedule import ROUNDS, Schedule, improved
from decentralized.homogeneous.world import World
from decentralized.storage.run_files import MetricsLog, read_record, write_json
from decentralized.training.runner import check_packages
from decentralized.training.storage.application_folder import begin_results, open_results
from decentralized.utils.config.parser import Given
from decentralized.utils.errors import UsageError, advise_extra
from decentralized.utils.process.progress import bar
from decentralized.utils.random import derive_seed
from decentralized.visualization.report import write_report


def run(config: WalkConfig, given: Given) -> None:
    """Learn, measure all policies, and write policies.json, plots and a report."""
    check_packages(config)
    check_agent(config)
    names = choose_policies(config)
    with open_results(config, given) as (config, folder):
        world = World.of(config)
        metric = world.job.dataset.task.metric
        if config.goal > 1 if metric.higher_is_better else config.goal <= 0:
            raise UsageError(f"--goal {config.goal:g}: this value is impossible for the {metric.name}.")
        begin_results(config, folder, world.job.identity, data_notes=world.job.dataset.notes)

        policies = make_policies(config, names, world, folder)
        seeds = [derive_seed(config.seed, "measured walk", s) for s in range(config.seeds)]
        found = measured(world, policies, seeds, config.quiet)
        result = {
            **compared(found, config.seed),
            "seeds": seeds,
            "goal": config.goal,
            "max_hops": config.max_hops,
            "cost_weight": config.cost_weight,
            "metric": metric.name,
            "oracles": [name for name in ORACLES if name in found],
        }
        write_json(folder / "policies.json", result)
        print(printed(result))
        print(f"{config.seeds} test episodes per policy; results in {folder}")
        if config.partitions:
            result["other_partitions"] = measure_other_partitions(config, policies)
            write_json(folder / "policies.json", result)
            several = f"{config.partitions} other partition{'s' * (config.partitions > 1)}"
            print(f"\non {several} of the data, with two test episodes each:")
            print(printed(result["other_partitions"]))
        if config.plots:
            plot_walks(folder)
            print(f"report: {write_report(folder)}")


def check_agent(config: WalkConfig) -> None:
    """Raise :class:`UsageError` where an agent should learn and the packages that it needs are missing."""
    missing = [name for name in ("gymnasium", "stable_baselines3") if importlib.util.find_spec(name) is None]
    if missing and config.agent != "none" and not config.paper:
        raise UsageError(
            f"the agent needs {' and '.join(missing)}: {advise_extra('homogeneous')}, or use --agent none."
        )


def choose_policies(config: WalkConfig) -> list[str]:
    """Return the names of the policies that ``--policies`` asks for, or of all that suit the optimizer."""
    names = chosen(config.policies)
    if "agent" in names and config.agent == "none":
        raise UsageError("--policies agent cannot be combined with --agent none: remove one of them.")
    if "gradient" in names and (config.paper or config.optimizer != "sgd"):
        if config.policies:
            raise UsageError(f"--policies gradient needs --optimizer sgd, not {config.optimizer}.")
        names.remove("gradient")
    return names


def make_policies(config: WalkConfig, names: list[str], world: World, folder: Path) -> dict[str, Policy]:
    """Return the policies of these names, and the agent. A schedule and an agent that are not stored learn now."""
    policies = {name: POLICIES[name] for name in names if name in POLICIES}
    if "gradient" in names:
        policies["gradient"] = learn_schedule(config, world, folder / "schedule.json")
    if config.agent != "none":
        policies["agent"] = agent = learn_agent(config, world, folder)
        if isinstance(agent, PaperAgent):
            policies["agent_explores"] = agent.exploring
    return policies


def learn_schedule(config: WalkConfig, world: World, path: Path) -> Policy:
    """Return the schedule that is stored in a file, or improve one and store it."""
    if path.exists():
        return Schedule(read_record(path, "visits")["visits"])
    attempts = []

    def record_attempt(attempt: dict[str, Any]) -> None:
        attempts.append(attempt)
        ticks.update(1)
        ticks.set_postfix(needs=f"{attempt['total']:.1f}")

    with bar(ROUNDS + 1, "optimizing a schedule by its gradient", "attempt", config.quiet) as ticks:
        schedule = improved(world, config.seed, record_attempt)
    write_json(path, {"visits": schedule.visits, "attempts": attempts})
    return schedule


def learn_agent(config: WalkConfig, world: World, folder: Path) -> Agent | PaperAgent:
    """Return the agent that is stored in the folder, or train one and store it. Episodes that were recorded before an
    interruption are not recorded again."""
    path = folder / "agent.safetensors"
    if path.exists():
        return load_agent(path)
    log = MetricsLog(folder / "episodes.jsonl")  # a round is a walk
    done = log.read() if log.path.exists() else []
    events = None
    if "tensorboard" in config.log:
        from torch.utils.tensorboard import SummaryWriter

        events = SummaryWriter(folder / "tensorboard")

    def record_walk(walk: dict[str, Any]) -> None:
        if walk["round"] >= len(done):
            log.append(walk)
        if events is not None:
            for name in ("return", "cost", "exploration"):
                events.add_scalar(name, walk[name], walk["round"])
            events.add_scalar("hops", len(walk["nodes"]), walk["round"])
        ticks.update(1)
        ticks.set_postfix(hops=len(walk["nodes"]), exploration=f"{walk['exploration']:.2f}")

    agent: Agent | PaperAgent
    with bar(config.episodes, "training the agent", "walk", config.quiet) as ticks:
        if config.paper:
            agent = teach(world, config.episodes, config.seed, done, record_walk)
        else:
            agent = learn(world, config.episodes, config.side_by_side, config.seed, done, record_walk)
    if events is not None:
        events.close()
    agent.save(path)
    return agent


def measure_other_partitions(config: WalkConfig, policies: dict[str, Policy]) -> dict[str, Any]:
    """Compare the policies on other partitions of the data, without those that know what no policy can know."""
    policies = {name: policy for name, policy in policies.items() if name not in ORACLES}
    found: dict[str, dict[str, list]] = {}
    with bar(config.partitions, "other partitions", "partition", config.quiet) as ticks:
        for p in range(config.partitions):
            seed = derive_seed(config.seed, "other partition", p) % 2**31
            world = World.of(dataclasses.replace(config, seed=seed, split_seed=None))
            seeds = [derive_seed(seed, "measured walk", s) for s in range(2)]
            for name, own in measured(world, policies, seeds, quiet=True).items():
                for key, values in own.items():
                    found.setdefault(name, {}).setdefault(key, []).extend(values)
            ticks.update(1)
    return compared(found, config.seed)

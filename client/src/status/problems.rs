//! Gets the list of problems that every status view shows.
//!
//! Without a leader, this module applies the rules of `cluster::problems` to whatever information is available.

use api::control::ProblemsRequest;
use api::convert::from_json;
use cluster::ServiceKey;
use cluster::health::StackHealth;
use cluster::problems::{Kind, Problem, Subject, Survey};

use crate::failure::Outcome;
use crate::{Client, incompatible_reply};

impl Client {
    /// Returns everything that is wrong with the machine or cluster, errors first. A worker knows only its own containers.
    pub async fn problems(&mut self) -> Outcome<Vec<Problem>> {
        self.request_problems(false).await
    }

    /// Like [`Client::problems`], for callers that ask repeatedly. The checks of firewalls and clocks may be some seconds old.
    pub async fn poll_problems(&mut self) -> Outcome<Vec<Problem>> {
        self.request_problems(true).await
    }

    async fn request_problems(&mut self, is_polling: bool) -> Outcome<Vec<Problem>> {
        let reply = self.monitor.problems(ProblemsRequest { is_polling }).await;
        match reply {
            Ok(reply) => from_json(&reply.get_ref().problems_json, "the problems")
                .map_err(|status| incompatible_reply(&status)),
            Err(status) if crate::Kind::of(&status) == crate::Kind::Denied => {
                Err(crate::refusal("cannot list the problems", &status))
            }
            Err(_) => self.survey_views().await,
        }
    }

    /// Applies the leader's rules to the views that are available without a leader.
    async fn survey_views(&mut self) -> Outcome<Vec<Problem>> {
        let is_worker = self.site.is_node() && self.is_worker().await;
        let is_manager = self.site.is_node() && !is_worker;
        // This takes longest, so it comes first and the other views are current.
        let node_checks = if is_manager {
            self.node_problems().await?
        } else {
            Vec::new()
        };
        let mut survey = Survey::at(api::now());
        let mut stacks = self.list(None).await?;
        if !is_worker {
            stacks.extend(self.stack(&ServiceKey::proxy().stack.0).await?);
        }
        for stack in &stacks {
            let health = StackHealth::of(stack);
            for (name, service) in &stack.services {
                survey.check_service(
                    &ServiceKey::new(&stack.name, name),
                    service,
                    health.replicas(service),
                );
            }
        }
        if is_manager {
            let cluster = self.cluster().await?;
            let nodes = Vec::from_iter(cluster.nodes.iter().map(|view| &view.node));
            // A manager that is cut off would blame the firewall of every other node.
            let has_quorum = cluster.group.check_quorum().is_ok();
            for problem in node_checks
                .into_iter()
                .filter(|problem| has_quorum || problem.is_clock)
            {
                survey.add(problem.into());
            }
            survey.check_managers(&cluster.group);
            survey.check_nodes(&nodes);
            survey.check_node_certificates(
                &nodes,
                cluster.certificates.authority_since,
                &cluster.group,
            );
        }
        if !is_worker {
            let message = "no leader is responding, so the state of services may be out of date, and disks, jobs, routes and sources were not checked";
            survey.add(
                Problem::new(
                    Kind::NoLeader,
                    Subject::Cluster,
                    api::now(),
                    message.to_owned(),
                )
                .hint("see `orc cluster status`"),
            );
        }
        Ok(survey.finish())
    }
}

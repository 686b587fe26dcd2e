//! Gets the list of problems that every status view shows.
//!
//! If there is no leader, or the leader runs an older release, this module applies the rules of `cluster::problems` to
//! whatever information is available.

use api::control::ProblemsRequest;
use cluster::health::StackHealth;
use cluster::problems::{Kind, Problem, Subject, Survey};
use cluster::{ServiceKey, Version};
use tokio::time::timeout;

use crate::Client;
use crate::failure::Outcome;
use crate::limits::CHECK_ANSWER;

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
        let has_leader =
            match reply.map(|reply| serde_json::from_slice(&reply.get_ref().problems_json)) {
                Ok(Ok(problems)) => return Ok(problems),
                // A later release has kinds that this one does not know.
                Ok(Err(_)) => true,
                Err(status) => crate::Kind::of(&status) != crate::Kind::Unavailable,
            };
        self.survey_views(has_leader).await
    }

    /// Applies the leader's rules to the views that are available without a leader, or from another release.
    async fn survey_views(&mut self, has_leader: bool) -> Outcome<Vec<Problem>> {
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
        if !is_worker
            && (!has_leader
                || timeout(CHECK_ANSWER, self.survey_leader_views(&mut survey))
                    .await
                    .is_err())
        {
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

    /// A request fails if the leader's release lacks the feature, which then has no problems.
    async fn survey_leader_views(&mut self, survey: &mut Survey) {
        let overview = self.jobs().await.unwrap_or_default();
        for view in &overview.jobs {
            survey.check_job(&view.key, &view.job);
        }
        for (stack, rollback) in overview.rollbacks.iter().flatten() {
            survey.check_rollback(stack, rollback);
        }
        // These texts are about disks and images, followed by one for each failed job.
        let mut texts = self.outlook().await.unwrap_or_default().problems;
        let failed_jobs = overview
            .jobs
            .iter()
            .filter(|view| view.job.failure().is_some())
            .count();
        texts.truncate(texts.len().saturating_sub(failed_jobs));
        for text in texts {
            survey.add(Problem::new(
                Kind::Other,
                Subject::Cluster,
                api::now(),
                text,
            ));
        }
        let routes = self.routes_overview().await.unwrap_or_default();
        let proxies = self
            .proxy_statuses(routes.proxies.keys().copied(), Version::default())
            .await;
        survey.check_routes(&routes, &proxies);
        let sources = async { self.site.sources().await?.list().await };
        for source in sources.await.unwrap_or_default() {
            survey.check_source(&source);
        }
    }
}

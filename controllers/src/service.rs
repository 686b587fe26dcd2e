//! The Monitor service of `api/proto/control.proto`: answers questions about the controllers' results.

use api::control::{
    AwaitCopiesReply, AwaitCopiesRequest, FindingsReply, FindingsRequest, OutlookReply,
    OutlookRequest, ProblemsReply, ProblemsRequest, RoutesReply, RoutesRequest, TestReceiverReply,
    TestReceiverRequest,
};
use tonic::{Request, Response, Status};

use crate::{Controllers, drive};

#[tonic::async_trait]
impl api::control::monitor_server::Monitor for Controllers {
    async fn problems(
        &self,
        request: Request<ProblemsRequest>,
    ) -> Result<Response<ProblemsReply>, Status> {
        let problems = self.problems.current(request.get_ref().is_polling).await?;
        Ok(Response::new(ProblemsReply {
            problems_json: api::convert::to_json(&problems),
        }))
    }

    async fn findings(
        &self,
        _: Request<FindingsRequest>,
    ) -> Result<Response<FindingsReply>, Status> {
        Ok(Response::new(FindingsReply {
            load_json: api::convert::to_json(&*self.load.view.borrow()),
            deliveries: self
                .notifications
                .deliveries
                .borrow()
                .iter()
                .map(|(name, result)| match result {
                    Ok(()) => (name.clone(), "delivered".to_owned()),
                    Err(reason) => (name.clone(), format!("failed: {reason}")),
                })
                .collect(),
        }))
    }

    async fn outlook(&self, _: Request<OutlookRequest>) -> Result<Response<OutlookReply>, Status> {
        let judge =
            |state: &cluster::State| scheduler::outlook(state, cluster::Timestamp(api::now_ms()));
        let outlook_json = api::convert::to_json(&self.context.state.read(judge).await?);
        Ok(Response::new(OutlookReply { outlook_json }))
    }

    async fn routes(
        &self,
        request: Request<RoutesRequest>,
    ) -> Result<Response<RoutesReply>, Status> {
        let only_settings = request.get_ref().only_settings;
        let read = move |state: &cluster::State| {
            if !only_settings {
                return state.routes_overview();
            }
            cluster::routes::Overview {
                settings: state.routing.settings.clone(),
                ..Default::default()
            }
        };
        let overview = self.context.state.read(read).await?;
        let overview_json = api::convert::to_json(&overview);
        Ok(Response::new(RoutesReply { overview_json }))
    }

    async fn test_receiver(
        &self,
        request: Request<TestReceiverRequest>,
    ) -> Result<Response<TestReceiverReply>, Status> {
        let problem = self
            .notifications
            .send_test(&request.into_inner().name)
            .await?;
        Ok(Response::new(TestReceiverReply { problem }))
    }

    async fn await_copies(
        &self,
        request: Request<AwaitCopiesRequest>,
    ) -> Result<Response<AwaitCopiesReply>, Status> {
        let stack = cluster::StackName(request.into_inner().stack);
        let settled = move |state: &cluster::State| scheduler::Images::of(state).settled(&stack);
        let problems = drive::wait_for(&self.context.state, settled).await?;
        Ok(Response::new(AwaitCopiesReply { problems }))
    }
}

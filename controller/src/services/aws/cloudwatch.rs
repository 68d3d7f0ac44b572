//! The handlers of CloudWatch metrics and alarms.

use std::sync::Arc;

use berth_proto::cloudwatch::v1 as pb;
use berth_proto::cloudwatch::v1::alarms_server::Alarms;
use berth_proto::cloudwatch::v1::metrics_server::Metrics;
use berth_proto::peer::v1 as peer;
use berth_state::state::State;
use berth_types::cloudwatch::metric::Source;
use berth_types::core::error::{ApiError, Exception};
use berth_types::core::time::Timestamp;
use berth_validation::cloudwatch::samples::{self, Datum};
use berth_validation::cloudwatch::{alarm, describe, mute, read};
use tonic::{Request, Response};

use crate::api::error::{Error, IntoStatus as _};
use crate::api::handlers::{Handlers, Reply, RpcResult, ScopedRequest};
use crate::api::tagging::tag_handlers;
use crate::limits::{CUSTOM_METRICS, METRICS_PER_NAMESPACE};

mod alarm_action;
pub(crate) mod alarm_url;
pub mod collect;
mod dashboard;
pub(crate) mod definition;
mod permissions;
mod reconcile;
mod remote_write;

// === impl Handlers ===

impl Handlers {
    /// Serves a request that reads metrics. `answer` runs on a compute thread, because it may read from disk.
    async fn read_metrics<Q: ScopedRequest<Scope = State> + Clone + 'static, A: Send + 'static>(
        &self,
        request: Request<Q>,
        response: impl FnOnce(&Q, &State, &dyn Source, Timestamp) -> Result<A, ApiError> + Send + 'static,
    ) -> RpcResult<A> {
        let now = self.shared().now();
        let (request, view) =
            self.read(request, |request, view| Ok((request.clone(), view.clone()))).await?.into_inner();
        let source = self.shared().parts.metrics.for_region(&view.scope().region);
        let response =
            berth_process::compute::run_for_request(move || response(&request, &view, &source, now)).await;
        Ok(Response::new(response.map_err(|error| Error::from(error).into_status())?))
    }
}

impl Metrics for Handlers {
    async fn put_metric_data(
        &self,
        request: Request<pb::PutMetricDataRequest>,
    ) -> RpcResult<pb::PutMetricDataResponse> {
        let now = self.shared().now();
        let checked = self
            .read(request, |request, view| Ok((view.scope().region.clone(), samples::put(request, now)?)));
        let (region, (samples, invalid)) = checked.await?.into_inner();
        let points = samples.into_iter().map(|datum| point(&region, datum)).collect();
        let left_out =
            self.shared().parts.metrics.put(peer::StoreMetricsRequest { points, is_whole: false }).await;
        if left_out > 0 {
            let message = format!(
                "{left_out} data points of new metrics were not stored: the limit is {METRICS_PER_NAMESPACE} custom metrics in a \
                 namespace and {CUSTOM_METRICS} in total. Each combination of dimensions is a metric. The other data points were stored."
            );
            return Err(ApiError::new(Exception::AlarmLimitExceeded, message).into_status());
        }
        match invalid {
            Some(error) => Err(error.into_status()),
            None => Ok(Response::new(pb::PutMetricDataResponse {})),
        }
    }

    async fn list_metrics(
        &self,
        request: Request<pb::ListMetricsRequest>,
    ) -> RpcResult<pb::ListMetricsResponse> {
        let response = self.read_metrics(request, |request, view, source, _| {
            let page = samples::list(request, source)?;
            if request.owning_account.as_ref().is_some_and(|account| *account != view.scope().account) {
                return Ok(pb::ListMetricsResponse::default());
            }
            Ok(pb::ListMetricsResponse { metrics: page.items, next_token: page.next_token })
        });
        response.await
    }

    async fn get_metric_data(
        &self,
        request: Request<pb::GetMetricDataRequest>,
    ) -> RpcResult<pb::GetMetricDataResponse> {
        let permit = Arc::clone(&self.shared().metric_reads).acquire_owned().await;
        let response = self.read_metrics(request, move |request, _, source, now| {
            // Hold the permit until the evaluation ends, even if the client has disconnected.
            let _permit = permit;
            read::metric_data(request, source, now)
        });
        response.await
    }

    async fn get_metric_statistics(
        &self,
        request: Request<pb::GetMetricStatisticsRequest>,
    ) -> RpcResult<pb::GetMetricStatisticsResponse> {
        self.read_metrics(request, |request, _, source, _| read::statistics(request, source)).await
    }
}

fn point(region: &str, datum: Datum) -> peer::MetricPoint {
    let Datum { metric, unit, point } = datum;
    peer::MetricPoint {
        region: region.to_owned(),
        namespace: metric.namespace,
        name: metric.name,
        dimensions: metric.dimensions,
        unit,
        minute: u32::try_from(point.at.unix_ms().div_euclid(60_000)).unwrap_or(0),
        count: point.stats.count,
        sum: point.stats.sum,
        min: point.stats.min,
        max: point.stats.max,
    }
}

impl Alarms for Handlers {
    fn put_metric_alarm(
        &self,
        request: Request<pb::PutMetricAlarmRequest>,
    ) -> Reply<'_, pb::PutMetricAlarmResponse> {
        self.change(
            request,
            |request, view, admission| {
                alarm_url::seal(self.shared(), alarm::put(request, view, admission)?.1)
            },
            |(), _| Ok(pb::PutMetricAlarmResponse {}),
        )
    }

    fn put_composite_alarm(
        &self,
        request: Request<pb::PutCompositeAlarmRequest>,
    ) -> Reply<'_, pb::PutCompositeAlarmResponse> {
        self.change(
            request,
            |request, view, admission| {
                alarm_url::seal(self.shared(), alarm::put_composite(request, view, admission)?.1)
            },
            |(), _| Ok(pb::PutCompositeAlarmResponse {}),
        )
    }

    async fn describe_alarms(
        &self,
        request: Request<pb::DescribeAlarmsRequest>,
    ) -> RpcResult<pb::DescribeAlarmsResponse> {
        let reader = alarm_url::Reader::of(self.shared(), &request);
        let response = self.read_metrics(request, move |request, view, source, now| {
            let mut found = describe::alarms(request, view, source, now)?;
            reader.show(&mut found.metric_alarms, &mut found.composite_alarms, view)?;
            Ok(found)
        });
        response.await
    }

    async fn describe_alarms_for_metric(
        &self,
        request: Request<pb::DescribeAlarmsForMetricRequest>,
    ) -> RpcResult<pb::DescribeAlarmsForMetricResponse> {
        let reader = alarm_url::Reader::of(self.shared(), &request);
        let response = self.read_metrics(request, move |request, view, source, now| {
            let mut metric_alarms = describe::for_metric(request, view, source, now);
            reader.show(&mut metric_alarms, &mut [], view)?;
            Ok(pb::DescribeAlarmsForMetricResponse { metric_alarms })
        });
        response.await
    }

    async fn describe_alarm_history(
        &self,
        request: Request<pb::DescribeAlarmHistoryRequest>,
    ) -> RpcResult<pb::DescribeAlarmHistoryResponse> {
        let now = self.shared().now();
        let response = self.read(request, |request, view| {
            let page = describe::history(request, view, now)?;
            // Berth's alarms have no contributors, so filtering by one matches nothing.
            if !request.alarm_contributor_id().is_empty() {
                return Ok(pb::DescribeAlarmHistoryResponse::default());
            }
            Ok(pb::DescribeAlarmHistoryResponse {
                alarm_history_items: page.items,
                next_token: page.next_token,
            })
        });
        response.await
    }

    fn set_alarm_state(
        &self,
        request: Request<pb::SetAlarmStateRequest>,
    ) -> Reply<'_, pb::SetAlarmStateResponse> {
        self.change(request, alarm::set_state, |(), _| Ok(pb::SetAlarmStateResponse {}))
    }

    fn delete_alarms(
        &self,
        request: Request<pb::DeleteAlarmsRequest>,
    ) -> Reply<'_, pb::DeleteAlarmsResponse> {
        let delete = |request: &_, view: &_, _: &mut _| alarm::delete(request, view);
        self.decide(request, delete, |_| Ok(pb::DeleteAlarmsResponse {}))
    }

    fn enable_alarm_actions(
        &self,
        request: Request<pb::EnableAlarmActionsRequest>,
    ) -> Reply<'_, pb::EnableAlarmActionsResponse> {
        let enable = |request: &pb::EnableAlarmActionsRequest, view: &_, _: &mut _| {
            alarm::enable(&request.alarm_names, true, view)
        };
        self.decide(request, enable, |_| Ok(pb::EnableAlarmActionsResponse {}))
    }

    fn disable_alarm_actions(
        &self,
        request: Request<pb::DisableAlarmActionsRequest>,
    ) -> Reply<'_, pb::DisableAlarmActionsResponse> {
        let disable = |request: &pb::DisableAlarmActionsRequest, view: &_, _: &mut _| {
            alarm::enable(&request.alarm_names, false, view)
        };
        self.decide(request, disable, |_| Ok(pb::DisableAlarmActionsResponse {}))
    }

    fn put_alarm_mute_rule(
        &self,
        request: Request<pb::PutAlarmMuteRuleRequest>,
    ) -> Reply<'_, pb::PutAlarmMuteRuleResponse> {
        self.change(request, mute::put, |(), _| Ok(pb::PutAlarmMuteRuleResponse {}))
    }

    async fn get_alarm_mute_rule(
        &self,
        request: Request<pb::GetAlarmMuteRuleRequest>,
    ) -> RpcResult<pb::GetAlarmMuteRuleResponse> {
        let now = self.shared().now();
        self.read(request, |request, view| mute::get(request.alarm_mute_rule_name(), view, now)).await
    }

    fn delete_alarm_mute_rule(
        &self,
        request: Request<pb::DeleteAlarmMuteRuleRequest>,
    ) -> Reply<'_, pb::DeleteAlarmMuteRuleResponse> {
        let delete = |request: &pb::DeleteAlarmMuteRuleRequest, view: &_, _: &mut _| {
            Ok(((), mute::delete(request.alarm_mute_rule_name(), view)))
        };
        self.decide(request, delete, |_| Ok(pb::DeleteAlarmMuteRuleResponse {}))
    }

    async fn list_alarm_mute_rules(
        &self,
        request: Request<pb::ListAlarmMuteRulesRequest>,
    ) -> RpcResult<pb::ListAlarmMuteRulesResponse> {
        let now = self.shared().now();
        let response = self.read(request, |request, view| {
            let page = mute::list(request, view, now)?;
            Ok(pb::ListAlarmMuteRulesResponse {
                alarm_mute_rule_summaries: page.items,
                next_token: page.next_token,
            })
        });
        response.await
    }

    tag_handlers!(alarm::change_tags, alarm::tags_of);
}

// Package aurora reads the instances of an Amazon Aurora cluster and their lag from aurora_replica_status().
//
// It was written from Aurora's user guide (Aurora.Overview.Endpoints.html and aurora_replica_status.html below
// https://docs.aws.amazon.com/AmazonRDS/latest/AuroraUserGuide/), and tested only with a scripted server. The
// guide does not say that any of the function's positions is visible to queries, so none of them is a proof.
package aurora

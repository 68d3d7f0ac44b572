// Deploys a manifest or rolls a project back, watches the release, and prints the history. See docs/reference/api.md.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"

	"berth"
	adminv1 "berth/admin/v1"
)

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	if len(os.Args) != 3 || (os.Args[1] != "deploy" && os.Args[1] != "rollback") {
		log.Fatal("usage: go run ./project deploy FILE | rollback PROJECT")
	}
	ctx := context.Background()
	conn := must(berth.Connect(ctx))
	defer conn.Close()

	projects := adminv1.NewProjectsClient(conn)
	var release *adminv1.Release
	if os.Args[1] == "deploy" {
		manifest := string(must(os.ReadFile(os.Args[2])))
		release = must(projects.DeployProject(ctx, &adminv1.DeployProjectRequest{Manifest: manifest})).Release
	} else {
		release = must(projects.RollBackProject(ctx, &adminv1.RollBackProjectRequest{Project: os.Args[2]})).Release
	}

	for next, err := range conn.WatchRelease(ctx, release) {
		release = must(next, err)
		fmt.Printf("release %d: %s %s\n", release.Number, release.Status, release.Reason)
	}
	for _, kept := range must(projects.ListReleases(ctx, &adminv1.ListReleasesRequest{Project: release.Project})).Releases {
		fmt.Println(kept.Number, kept.Status, kept.CreatedBy, strings.Join(kept.Differences, "; "))
	}
	if release.Status != "SUCCEEDED" {
		os.Exit(1)
	}
}

# Deploys the repository's Compose project on a push to main, and a preview for each pull request.
# Copy it to .github/workflows/. docs/deploy/pipeline.md lists the variables and secrets that it needs.
name: Deploy

on:
  push:
    branches: [main]
  pull_request:
    types: [opened, reopened, synchronize, closed]

permissions:
  contents: read

# One run at a time for each project, so that a removal does not overtake a deployment.
concurrency:
  group: deploy-${{ github.event.pull_request.number || 'main' }}

env:
  BERTH_ENDPOINTS: ${{ vars.BERTH_ENDPOINTS }}
  BERTH_CA: ${{ vars.BERTH_CA }}
  BERTH_CLUSTER: ${{ vars.BERTH_CLUSTER || 'default' }}
  BERTH_ACCESS_KEY_ID: ${{ secrets.BERTH_ACCESS_KEY_ID }}
  BERTH_SECRET_ACCESS_KEY: ${{ secrets.BERTH_SECRET_ACCESS_KEY }}
  PROJECT: ${{ vars.PROJECT }}
  DOMAIN: ${{ vars.DOMAIN }}
  # The author of a pull request chooses its branch's name. As a variable it stays text; never put an expression into `run`.
  BRANCH: ${{ github.head_ref || github.ref_name }}
  PULL_REQUEST: ${{ github.event.pull_request.number }}

jobs:
  deploy:
    # The pull requests of forks get no secrets, and so no preview.
    if: github.event_name == 'push' || github.event.pull_request.head.repo.full_name == github.repository
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - name: Check out
        if: github.event.action != 'closed'
        uses: actions/checkout@v4
        with:
          persist-credentials: false

      - name: Install the CLI
        shell: bash
        env:
          RELEASE_URL: ${{ vars.BERTH_RELEASE_URL }}
          BERTH_VERSION: ${{ vars.BERTH_VERSION }}
        run: |
          curl -fsSL "$RELEASE_URL/install.sh" | BERTH_INSTALL_DIR="$RUNNER_TEMP/berth" sh
          echo "$RUNNER_TEMP/berth" >>"$GITHUB_PATH"

      - name: Deploy, and roll back on failure
        if: github.event_name == 'push'
        env:
          BAKE_TIME: ${{ vars.BAKE_TIME || '1m' }}
        run: |
          SITE="$DOMAIN" berth compose -p "$PROJECT" up --remove-orphans --rollback-on-failure --bake-time "$BAKE_TIME"

      - name: Deploy the preview
        if: github.event_name == 'pull_request' && github.event.action != 'closed'
        env:
          # This removes a preview whose last run was cancelled or has failed.
          EXPIRES: 7d
        run: |
          export SITE="pr-$PULL_REQUEST.$DOMAIN"
          berth compose -p "$PROJECT-pr-$PULL_REQUEST" up --remove-orphans --wait
          echo "Preview: https://$SITE" >>"$GITHUB_STEP_SUMMARY"

      - name: Remove the preview
        if: github.event.action == 'closed'
        run: |
          berth compose -p "$PROJECT-pr-$PULL_REQUEST" down

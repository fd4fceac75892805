package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/replay"
)

// Scripts rely on every line of testdata/surface.txt, so the list may only grow:
// -update adds lines and never removes one.
func TestSurfaceOnlyGrows(t *testing.T) {
	t.Parallel()
	const path = "testdata/surface.txt"
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	listed := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' || r == '\r' })
	offered := currentSurface()
	for _, line := range listed {
		if !offered[line] {
			t.Errorf("incompatible change: the command no longer offers %q", line)
		}
		delete(offered, line)
	}
	added := slices.Sorted(maps.Keys(offered))
	if *update {
		all := slices.Sorted(slices.Values(slices.Concat(listed, added)))
		if err := os.WriteFile(path, []byte(strings.Join(all, "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	} else if len(added) > 0 {
		t.Errorf("%s lacks these lines; add them with `go test ./cmd/ackafter -run TestSurface -update`:\n%s", path, strings.Join(added, "\n"))
	}
}

// jsonViews returns what each command prints with --json.
func jsonViews() map[string][]view {
	plan := &planView{Report: &inbox.PlanReport{}}
	return map[string][]view{
		"check":                      {checkView{}},
		"consumer rename":            {renamedView{}},
		"pipeline dismiss":           {dismissedNoticeView{}},
		"consumer dismiss-losses":    {dismissedView{}},
		"consumer retire":            {retiredView{}},
		"forget --undo":              {undoneView{}},
		"replay plan --handled-from": {&repairPlanView{RepairPlan: new(replay.RepairPlan)}},
		"dead discard":               {&bulkView{}},
		"actions":                    {&actionsView{}},
		"dead correct":               {&changedView{}},
		"dead export":                {&exportedView{}},
		"dead list":                  {&parkedListView{}},
		"dead list --group":          {&groupsView{}},
		"dead retry":                 {&bulkView{}},
		"dead show":                  {&parkedView{row: &driver.ParkedRecord{}}},
		"forget":                     {&forgottenView{}},
		"horizon reset":              {horizonReset{}},
		"migrate distribute":         {&distributedView{}},
		"migrate down":               {&droppedView{}},
		"migrate status":             {&statusView{}},
		"migrate up":                 {&migratedView{}},
		"outbox discard":             {&changedView{}},
		"outbox list":                {&outboxListView{}},
		"outbox show":                {&outboxMessageView{}},
		"outbox pause":               {pausedView{}},
		"outbox resume":              {resumedView{}},
		"pause":                      {pausedView{}},
		"resume":                     {resumedView{}},
		"outbox retry":               {&changedView{}},
		"pipeline list":              {&openCallsView{}},
		"pipeline resolve":           {&resolvedView{}},
		"pipeline show":              {&keyView{}},
		"purge":                      {&purgeView{}},
		"purge --dry-run":            {&expiredView{}},
		"replay plan":                {plan},
		"replay rewind":              {&rewindView{RewindResult: replay.RewindResult{Plan: (*replay.PlanResult)(plan)}}},
		"replay run":                 {&replayedView{CopyResult: replay.CopyResult{Rest: &replay.KafkaCursor{}}}, &replayedView{CopyResult: replay.CopyResult{Rest: &replay.OffsetCursor{}}}, &deliveredView{}},
		"replay undone":              {&undoneKeysView{}},
		"show":                       {&keyView{}},
		"show --prefix":              {&prefixView{}},
		"stats":                      {&statsView{}},
		"ui":                         {&listeningView{}},
		"version":                    {&versionView{}},
	}
}

func TestSurfaceCoversEveryView(t *testing.T) {
	t.Parallel()
	covered := map[string]bool{}
	for _, views := range jsonViews() {
		for _, v := range views {
			covered[reflect.Indirect(reflect.ValueOf(v)).Type().Name()] = true
		}
	}
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	declared, method := map[string]bool{}, regexp.MustCompile(`(?m)^func \(\w+ \*?(\w+)\) text\(\w+ io\.Writer\)`)
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range method.FindAllSubmatch(source, -1) {
			declared[string(match[1])] = true
		}
	}
	if !maps.Equal(covered, declared) {
		t.Errorf("jsonViews has\n%v\nbut the views are\n%v", slices.Sorted(maps.Keys(covered)), slices.Sorted(maps.Keys(declared)))
	}
}

// surface is a set of lines, each of which names one thing that scripts can use.
type surface map[string]bool

func (s surface) addf(format string, args ...any) { s[fmt.Sprintf(format, args...)] = true }

func currentSurface() surface {
	s := surface{}
	root := new(program).rootCommand()
	root.InitDefaultHelpCmd()
	root.InitDefaultCompletionCmd()
	s.addCommand(root)
	for _, name := range []string{environmentURL, environmentUsers, replay.EnvironmentBrokers, replay.EnvironmentKafkaUser, replay.EnvironmentKafkaPassword, replay.EnvironmentRabbitMQ} {
		s.addf("environment %s", name)
	}
	for meaning, err := range map[string]error{"done": nil, "failed": errors.New("x"), "wrong command line": cli.Usagef("x"), "not found": &cli.NotFoundError{}} {
		s.addf("exit %d %s", exitCode(err), meaning)
	}
	for command, views := range jsonViews() {
		for _, v := range views {
			s.addJSON(command+": $", reflect.ValueOf(v.data()))
		}
	}
	s.addJSON("dead export (line): $", reflect.ValueOf(parkedMessage{}))
	return s
}

func (s surface) addCommand(c *cobra.Command) {
	s.addf("command %s", c.CommandPath())
	for _, alias := range c.Aliases {
		s.addf("command %s %s", c.Parent().CommandPath(), alias)
	}
	c.LocalFlags().VisitAll(func(f *pflag.Flag) {
		s.addf("flag %s --%s %s", c.CommandPath(), f.Name, f.Value.Type())
		if f.Shorthand != "" {
			s.addf("flag %s -%s is --%s", c.CommandPath(), f.Shorthand, f.Name)
		}
	})
	for _, below := range c.Commands() {
		s.addCommand(below)
	}
}

// addJSON adds the path and JSON type of every field that v's type can have.
func (s surface) addJSON(path string, v reflect.Value) {
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[time.Time]():
		s.addf("json %s time", path)
	case v.Type() == reflect.TypeFor[json.RawMessage]():
		s.addf("json %s any", path)
	case v.Type() == reflect.TypeFor[[]byte]():
		s.addf("json %s base64", path)
	case kind == reflect.Pointer && v.IsNil():
		s.addJSON(path, reflect.Zero(v.Type().Elem()))
	case kind == reflect.Pointer, kind == reflect.Interface:
		s.addJSON(path, v.Elem())
	case kind == reflect.Slice:
		s.addJSON(path+"[]", reflect.Zero(v.Type().Elem()))
	case kind == reflect.Map:
		s.addJSON(path+".*", reflect.Zero(v.Type().Elem()))
		for key, value := range v.Seq2() {
			s.addJSON(fmt.Sprint(path, ".", key), value)
		}
	case kind == reflect.Struct:
		for field, value := range v.Fields() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			if field.Anonymous && name == "" {
				s.addJSON(path, value)
			} else if field.IsExported() && name != "-" {
				s.addJSON(path+"."+cmp.Or(name, field.Name), value)
			}
		}
	case v.CanInt(), v.CanUint(), v.CanFloat():
		s.addf("json %s number", path)
	default:
		s.addf("json %s %s", path, kind)
	}
}

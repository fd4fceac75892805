package inbox

import "github.com/ackafter/ackafter/broker"

// sharer implements sourcelink.Sharer. Through it, the source of jobs keeps a busy Run from holding work that another
// process could start.
type sharer struct{ run *runner }

// Begin implements sourcelink.Sharer. It applies even if the user has set Config.MaxInFlight, which stays the limit.
func (s sharer) Begin() { s.run.queue.Spare(perWorker * s.run.engine.cfg.Workers) }

// ReturnWaiting implements sourcelink.Sharer. It keeps a message that has been tried, because a nack would lose the
// count of its attempts.
func (s sharer) ReturnWaiting(mayReturn func(first *broker.Delivery, n int) bool) {
	isUntried := func(t *task) bool { return !t.fromParked() && t.fresh() }
	if tasks := s.run.queue.RemoveWaiting(isUntried, func(first *task, n int) bool { return mayReturn(first.delivery, n) }); len(tasks) > 0 {
		s.run.nack(tasks)
	}
}

// Slow implements sourcelink.Sharer.
func (s sharer) Slow() (all []*broker.Delivery) {
	for _, t := range s.run.queue.Slow(func(t *task) bool { return !t.fresh() }) {
		all = append(all, t.delivery)
	}
	return all
}

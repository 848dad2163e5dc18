package usage

import "context"

// LiveBytes measures the logical size of all live keys, without reading values. Ranges that no replica serves are left out.
func (s *Service) LiveBytes(ctx context.Context) (int64, error) {
	r, err := s.Scan(ctx, Query{LiveOnly: true})
	return r.GetTotal().GetLiveBytes(), err
}
